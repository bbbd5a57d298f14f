"""What does shaping cost a packet, and a service on a link that is not full?"""

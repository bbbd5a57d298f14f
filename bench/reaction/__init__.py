"""How long does a change in the configuration, in Kubernetes or in the kernel take to act?"""

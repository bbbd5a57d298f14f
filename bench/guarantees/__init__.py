"""Do guarantees and limits hold, and how soon after a change of the traffic or the path?"""

"""Does a pod or the host lose anything because netqos is there?"""

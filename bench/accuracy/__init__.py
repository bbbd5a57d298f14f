"""Are the results of `kubectl netqos measure` and `netqosctl simulate` true?"""

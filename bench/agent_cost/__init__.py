"""How much CPU time and memory does the daemon need, and does its loop stay on time?"""

"""The record of each pod's rate and of what holds it back (`record`), and everything that is derived from it."""

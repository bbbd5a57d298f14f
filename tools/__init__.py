"""Builders, generators and the cluster demo."""

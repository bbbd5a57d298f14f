"""The Kubernetes objects that the controller needs, and the commands that print and remove them."""

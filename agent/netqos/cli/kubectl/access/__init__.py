"""The plugin's access to the cluster, through the user's kubectl."""

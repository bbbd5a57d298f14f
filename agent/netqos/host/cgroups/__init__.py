"""Find the cgroups of pods and systemd units."""

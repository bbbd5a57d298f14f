"""Access to the host: clocks, files, the state folder, cgroups and network devices. Paths are injectable."""

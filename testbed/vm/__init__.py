"""Other kernels for tests: Debian's under QEMU, and User-Mode Linux in virtual time."""

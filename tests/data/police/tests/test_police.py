from dataclasses import replace

from netqos_ferry.police import CHAIN, TABLE, create

from netqos.errors import Retryable
from netqos.host.files import AtomicFiles
from netqos.linux.nftables import Nftables
from netqos.testing.contract import BackendContract, Harness
from netqos.testing.filehosts import FolderHarness


class Host(Harness):
    def __init__(self):
        self.nft, self.failures = Nftables(), 0
        self.folder = FolderHarness("police", create, AtomicFiles())  # supplies the rest of the context

    def backend(self):  # a new backend object on the same host, as after a restart
        return create(replace(self.folder.context(), nft=lambda: self))

    def drift(self):
        self.nft.run(f"flush chain {CHAIN}")

    def fail_next(self, times):
        self.failures = times

    def heal(self):
        self.failures = 0

    def close(self):
        self.nft.run(f"add table {TABLE}; delete table {TABLE}")
        self.folder.close()

    def run(self, commands):
        if self.failures:
            self.failures -= 1
            raise Retryable("injected failure", subject="nft")
        self.nft.run(commands)

    def query(self, command):
        return self.nft.query(command)


class TestPolice(BackendContract):
    def make(self):
        return Host()

"""An HTTPS front for a test's Prometheus that demands headers, as a managed service does."""

import http.client
import ssl
import threading
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@contextmanager
def gateway(port, certificate, required):
    """Yield the URL of a server that passes requests with the `required` headers on to a port on loopback.

    Paths under /moved are redirected to the same path without that prefix.
    """

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            if any(self.headers[name] != value for name, value in required.items()):
                status, body = 401, b"denied"
            elif self.path.startswith("/moved"):
                status, body = 302, b""
            else:
                with closing(http.client.HTTPConnection("127.0.0.1", port)) as upstream:
                    upstream.request("GET", self.path)
                    response = upstream.getresponse()
                    status, body = response.status, response.read()
            self.send_response_only(status)
            self.send_header("Location", self.path.removeprefix("/moved"))
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate.certificate, certificate.key)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"https://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()

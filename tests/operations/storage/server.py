"""A server for S3 with the checks of Amazon: server.py PORT required|refused.

moto stores the objects, but accepts any request. So a signed request is checked first:

- Its signature must be right for the secret "test". The library of Amazon computes it.
- The signature must cover Content-MD5 and all headers that start with x-amz-.
- An upload must have a checksum, as with Object Lock, or none, as on some other services.

Requests without such a signature pass. They come from the tests, or have a token of Google.
"""

import re
import sys

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from moto.server import DomainDispatcherApplication, create_backend_app
from werkzeug import Request, Response, run_simple

PORT, CHECKSUMS = int(sys.argv[1]), sys.argv[2]
AUTHORIZATION = re.compile(
    r"AWS4-HMAC-SHA256 Credential=\w+/\d+/(.+)/s3/aws4_request, ?"
    r"SignedHeaders=(.+), ?Signature=(\w+)"
)
moto = DomainDispatcherApplication(create_backend_app)


def signature_of(request, region, signed):
    signer = S3SigV4Auth(Credentials("test", "test"), "s3", region)
    path = request.environ["RAW_URI"].partition("?")[0]
    copy = AWSRequest(
        method=request.method,
        url=f"http://{request.host}{path}",
        params=request.args.to_dict(),
        headers={name: request.headers[name] for name in signed},
    )
    copy.context["timestamp"] = request.headers["x-amz-date"]
    text = signer.string_to_sign(copy, signer.canonical_request(copy))
    return signer.signature(text, copy)


def refusal(request):
    found = AUTHORIZATION.fullmatch(request.headers.get("authorization", ""))
    if not found:
        return None
    region, signed, signature = found[1], found[2].split(";"), found[3]

    names = [name.lower() for name, _ in request.headers]
    for name in names:
        if name.startswith(("content-md5", "x-amz-")) and name not in signed:
            return 403, "AccessDenied"
    if signature != signature_of(request, region, signed):
        return 403, "SignatureDoesNotMatch"

    has_checksum = any(n.startswith(("content-md5", "x-amz-checksum-")) for n in names)
    if request.method == "PUT" and has_checksum != (CHECKSUMS == "required"):
        return 400, "InvalidRequest"
    return None


def serve(environ, start_response):
    request = Request(environ)
    if refused := refusal(request):
        status, code = refused
        request.get_data()
        response = Response(f"<Error><Code>{code}</Code></Error>", status)
        return response(environ, start_response)
    return moto(environ, start_response)


run_simple("127.0.0.1", PORT, serve, threaded=True)

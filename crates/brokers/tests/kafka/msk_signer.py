"""Prints the tokens that AWS's own signer makes at a fixed time, each with its expiry."""

import json
import os
import sys
from datetime import UTC, datetime
from unittest.mock import patch

from aws_msk_iam_sasl_signer.MSKAuthTokenProvider import generate_auth_token

seconds, key_id, secret, cases = sys.argv[1:]
now = datetime.fromtimestamp(int(seconds), UTC)
tokens = []
with patch("botocore.auth.get_current_datetime", return_value=now):
    for region, session in json.loads(cases):
        os.environ.update(AWS_ACCESS_KEY_ID=key_id, AWS_SECRET_ACCESS_KEY=secret, AWS_SESSION_TOKEN=session)
        tokens.append(generate_auth_token(region))
print(json.dumps(tokens))

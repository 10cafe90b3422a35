"""Reads a file of S3 event messages with both interfaces of AWS Powertools, and prints what a handler would see."""

import json
import pathlib
import sys

from aws_lambda_powertools.utilities.data_classes import S3Event
from aws_lambda_powertools.utilities.parser import parse
from aws_lambda_powertools.utilities.parser.models import S3Model

for message in json.loads(pathlib.Path(sys.argv[1]).read_text()):
    for record in parse(event=message, model=S3Model).Records:
        address = str(record.requestParameters.sourceIPAddress)
        print(json.dumps([record.eventName, S3Event(message).object_key, record.userIdentity.principalId, address]))

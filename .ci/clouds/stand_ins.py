"""Fills moto for .ci/clouds/run, and stands in for what moto lacks: AWS's metadata services, and Google Cloud.

usage: stand_ins.py MOTO_URL PORT SERVER_IP

Writes the credentials to user.json and google.json in the current directory, then serves on 127.0.0.1.
"""

import base64
import json
import re
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import boto3
from cryptography import exceptions
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

MOTO, PORT, SERVER = sys.argv[1], int(sys.argv[2]), sys.argv[3]
REGION = "eu-west-1"
GOOGLE_KEY = rsa.generate_private_key(65537, 2048)


def aws(service: str) -> Any:
    return boto3.client(service, REGION, endpoint_url=MOTO, aws_access_key_id="setup", aws_secret_access_key="setup")


def policy(**statement: object) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


def create_machines() -> None:
    ec2 = aws("ec2")
    image = ec2.describe_images()["Images"][0]["ImageId"]
    for role, ip in [("other", "127.0.0.99"), ("server a=b", SERVER)]:
        tags = [{"ResourceType": "instance", "Tags": [{"Key": "role", "Value": role}]}]
        ec2.run_instances(ImageId=image, MinCount=1, MaxCount=1, PrivateIpAddress=ip, TagSpecifications=tags)


def create_task() -> None:
    """Writes the task to task.json, as moto picks its address at random."""
    ec2, ecs = aws("ec2"), aws("ecs")
    vpc = ec2.create_vpc(CidrBlock="127.1.0.0/24")["Vpc"]["VpcId"]
    ec2.modify_vpc_attribute(VpcId=vpc, EnableDnsHostnames={"Value": True})
    subnet = ec2.create_subnet(VpcId=vpc, CidrBlock="127.1.0.0/24")["Subnet"]["SubnetId"]
    group = ec2.create_security_group(VpcId=vpc, GroupName="tasks", Description="tasks")["GroupId"]
    ecs.create_cluster(clusterName="main")
    containers = [{"name": "agent", "image": "lictor", "memory": 64}]
    ecs.register_task_definition(family="agent", networkMode="awsvpc", containerDefinitions=containers)
    network = {"awsvpcConfiguration": {"subnets": [subnet], "securityGroups": [group]}}
    tags = [{"key": "role", "value": "task"}]
    started = ecs.run_task(
        cluster="main", taskDefinition="agent", launchType="FARGATE", networkConfiguration=network, tags=tags
    )
    Path("task.json").write_text(json.dumps(started["tasks"][0], default=str))


def create_identities() -> dict[str, str]:
    """Writes the keys of a user, and returns those of a role as the metadata services give them."""
    iam = aws("iam")
    allowed = policy(Action=["ec2:DescribeInstances"], Resource="*")
    iam.create_user(UserName="agent")
    iam.put_user_policy(UserName="agent", PolicyName="join", PolicyDocument=allowed)
    Path("user.json").write_text(json.dumps(iam.create_access_key(UserName="agent")["AccessKey"], default=str))
    trust = policy(Action="sts:AssumeRole", Principal={"AWS": "*"})
    role = iam.create_role(RoleName="agent", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    iam.put_role_policy(RoleName="agent", PolicyName="join", PolicyDocument=allowed)
    keys = aws("sts").assume_role(RoleArn=role, RoleSessionName="agent")["Credentials"]
    return {**keys, "Code": "Success", "Token": keys["SessionToken"], "Expiration": "2200-01-01T00:00:00Z"}


def write_google_key() -> None:
    pem = GOOGLE_KEY.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    account = {"type": "service_account", "client_email": "agent@shop.invalid", "private_key": pem.decode()}
    Path("google.json").write_text(json.dumps({**account, "token_uri": f"http://127.0.0.1:{PORT}/token"}))


def is_signed(assertion: str) -> bool:
    message, _, signature = assertion.rpartition(".")
    try:
        raw = base64.urlsafe_b64decode(signature + "==")
        GOOGLE_KEY.public_key().verify(raw, message.encode(), padding.PKCS1v15(), hashes.SHA256())
    except exceptions.InvalidSignature:
        return False
    return True


def compute(path: str, query: dict[str, str]) -> object:
    if path == "/zones":
        pattern = query.get("filter", "name eq .*").removeprefix("name eq ")
        return {"items": [{"name": name} for name in ["europe-west1-b", "us-east1-c"] if re.fullmatch(pattern, name)]}
    if path != "/zones/europe-west1-b/instances":
        return {}
    if "pageToken" not in query:
        return {"nextPageToken": "2"}
    return {"items": [{"tags": {"items": ["server"]}, "networkInterfaces": [{"networkIP": SERVER}]}]}


class Handler(BaseHTTPRequestHandler):
    def respond(self) -> None:
        url = urlsplit(self.path)
        form = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        value = self.route(url.path, dict(parse_qsl(url.query or form)))
        body = (value if isinstance(value, str) else json.dumps(value)).encode()
        self.send_response(401 if value is None else 200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = respond

    def route(self, path: str, query: dict[str, str]) -> object:
        token = {"access_token": "google", "expires_in": 3600}
        if path == "/token":
            return token if is_signed(query["assertion"]) else None
        if self.headers["metadata-flavor"] == "Google":
            return "shop" if path.endswith("/project-id") else token
        if self.headers["authorization"] == "Bearer google":
            return compute(path.removeprefix("/compute/v1/projects/shop"), query)
        if self.headers["x-aws-ec2-metadata-token"] == "session":
            roles = "iam/security-credentials/"
            metadata = {"placement/region": REGION, roles: "agent", f"{roles}agent": ROLE}
            return metadata.get(path.removeprefix("/latest/meta-data/"))
        task = {"TaskARN": f"arn:aws:ecs:{REGION}:123456789012:task/main/1"}
        return {"/latest/api/token": "session", "/ecs/credentials": ROLE, "/ecs/task": task}.get(path)


create_machines()
create_task()
ROLE = create_identities()
write_google_key()
ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever()

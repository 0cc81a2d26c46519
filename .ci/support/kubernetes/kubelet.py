"""Stands in for the kubelets of .ci/kubernetes: runs the pods of the namespace `lictor` as processes.

Each pod gets a new address in a network namespace of its own, its volumes, and its user. Its log is pods/NAME.log, and
the pid of its command is in pods/NAME.pid. The file `start-delay` has the seconds that a pod takes to start. An image
with the tag TAG has the programs in bin/TAG, and then those of PATH. No preStop hook runs while the file `skip-hooks` exists.
"""

import base64
import itertools
import json
import os
import re
import shlex
import ssl
import subprocess
import sys
import threading
import time
import urllib.request
from pathlib import Path

HOST = sys.argv[1]
NAMESPACE = f"https://{HOST}:6443/api/v1/namespaces/lictor"
ADMIN = ssl.create_default_context(cafile="ca.pem")
ADMIN.load_cert_chain("admin.pem", "admin.key")
# As the kubelet's, probes accept any certificate.
PROBE = ssl._create_unverified_context()
NUMBERS = itertools.count(2)
PODS = Path("pods").resolve()


def api(path, method="GET", body=None):
    """Waits for an API server that restarts. None if the object is gone."""
    kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
    request = urllib.request.Request(f"{NAMESPACE}/{path}", body and json.dumps(body).encode(), {"content-type": kind}, method=method)
    for _ in range(240):
        try:
            return json.load(urllib.request.urlopen(request, context=ADMIN, timeout=10))
        except OSError as error:
            if getattr(error, "code", 0) in (404, 409, 422):
                return None
            time.sleep(0.5)
    raise TimeoutError(path)


def secret(name):
    while not (found := api(f"secrets/{name}")):
        time.sleep(1)
    return {key: base64.b64decode(value).decode() for key, value in found["data"].items()}


class Pod:
    def __init__(self, pod):
        self.name, self.uid, self.spec = pod["metadata"]["name"], pod["metadata"]["uid"], pod["spec"]
        self.container, self.user = self.spec["containers"][0], self.spec["securityContext"]
        self.number = next(NUMBERS)
        self.ip = f"10.244.0.{self.number}"
        self.deleted, self.is_forced, self.files, self.status = threading.Event(), False, {}, None

    def connect(self):
        name = f"pod{self.number}"
        script = f"""ip netns add {name}; ip link add name {name} type veth peer name eth0 netns {name}; ip link set {name} up
            ip route add {self.ip} dev {name}; ip -n {name} address add {self.ip}/32 dev eth0
            ip -n {name} link set lo up; ip -n {name} link set eth0 up; ip -n {name} route add default via {HOST} dev eth0 onlink"""
        subprocess.run(["sh", "-ec", script], check=True)

    def volume(self, volume):
        """Creates or updates a volume, and returns its directory."""
        claim = volume.get("persistentVolumeClaim", {}).get("claimName")
        directory = PODS / (api(f"persistentvolumeclaims/{claim}")["metadata"]["uid"] if claim else f"{self.uid}-{volume['name']}")
        directory.mkdir(exist_ok=True)
        os.chown(directory, 0, self.user["fsGroup"])
        directory.chmod(0o2775)
        files = self.files.get(directory)
        if "secret" in volume:
            data = secret(volume["secret"]["secretName"])
            files = {item["path"]: data[item["key"]] for item in volume["secret"]["items"]}
        elif "configMap" in volume:
            data = (api(f"configmaps/{volume['configMap']['name']}") or {}).get("data", {})
            # A volume keeps its content while a key is missing.
            files = {item["path"]: data[item["key"]] for item in volume["configMap"]["items"] if item["key"] in data} or files
        elif "projected" in volume and not files:
            token = api(f"serviceaccounts/{self.spec['serviceAccountName']}/token", "POST", {"spec": {}})
            files = {"token": token["status"]["token"], "ca.crt": Path("ca.pem").read_text()}
        if files != self.files.get(directory):
            # As the kubelet does, this replaces one link.
            version = directory / f"..{time.time_ns()}"
            version.mkdir()
            for name, text in files.items():
                (version / name).write_text(text)
                (version / name).chmod(0o440)
                if not (directory / name).is_symlink():
                    (directory / name).symlink_to(f"..data/{name}")
            (directory / "..new").symlink_to(version.name)
            (directory / "..new").rename(directory / "..data")
            self.files[directory] = files
        return directory

    def variable(self, variable):
        source = variable.get("valueFrom", {})
        if "fieldRef" in source:
            return {"status.podIP": self.ip, "metadata.name": self.name}[source["fieldRef"]["fieldPath"]]
        if "configMapKeyRef" in source:
            return api(f"configmaps/{source['configMapKeyRef']['name']}")["data"][source["configMapKeyRef"]["key"]]
        return secret(source["secretKeyRef"]["name"])[source["secretKeyRef"]["key"]] if source else variable["value"]

    def as_user(self, command):
        user = "--reuid={runAsUser} --regid={runAsGroup} --groups={fsGroup}".format(**self.user)
        return ["setpriv", "--no-new-privs", *user.split(), *command]

    def start(self):
        path = f"{Path('bin', self.container['image'].rpartition(':')[2]).resolve()}:{os.environ['PATH']}"
        self.env = env = {"PATH": path, "MALLOC_ARENA_MAX": "2", "KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": "6443"}
        env |= {variable["name"]: self.variable(variable) for variable in self.container["env"]}
        words = self.container["command"] + self.container.get("args", [])
        command = [re.sub(r"\$\((\w+)\)", lambda name: env.get(name[1], name[0]), word) for word in words]
        volumes = {volume["name"]: self.volume(volume) for volume in self.spec["volumes"]}
        steps = [f"mount -t tmpfs -o mode=755 none {path}" for path in ("/etc", "/var/lib", "/run")]
        steps.append(f"printf 'nameserver {HOST}\\nsearch lictor.svc.cluster.local cluster.local\\noptions ndots:5\\n' >/etc/resolv.conf")
        for mount in self.container["volumeMounts"]:
            steps += [f"mkdir -p {mount['mountPath']}", f"mount --bind {volumes[mount['name']]} {mount['mountPath']}"]
        steps += ["mount -o remount,bind,ro /", "cd /", f"exec {shlex.join(self.as_user(command))}"]
        with (PODS / f"{self.name}.log").open("a") as log:
            # `ip netns exec` also makes a mount namespace.
            process = subprocess.Popen(["ip", "netns", "exec", f"pod{self.number}", "sh", "-ec", "\n".join(steps)], env=env, stdout=log, stderr=log)
        (PODS / f"{self.name}.pid").write_text(str(process.pid))
        return process

    def probe(self):
        get = self.container.get("readinessProbe", {}).get("httpGet")
        ports = {port["name"]: port["containerPort"] for port in self.container.get("ports", [])}
        try:
            return not get or bool(urllib.request.urlopen(f"{get['scheme']}://{self.ip}:{ports[get['port']]}{get['path']}", context=PROBE, timeout=2))
        except OSError:
            return False

    def report(self, phase, is_ready=False):
        if (phase, is_ready) != self.status:
            ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
            status = {"phase": phase, "podIP": self.ip, "podIPs": [{"ip": self.ip}], "conditions": [ready]}
            api(f"pods/{self.name}/status", "PATCH", {"metadata": {"uid": self.uid}, "status": status})
            self.status = (phase, is_ready)

    def run(self):
        self.connect()
        time.sleep(int(Path("start-delay").read_text()))
        process = self.start()
        probe = {"periodSeconds": 1, "failureThreshold": 1} | self.container.get("readinessProbe", {})
        failures = probe["failureThreshold"]
        for second in itertools.count(1):
            if process.poll() == 0 and self.spec["restartPolicy"] != "Always":
                self.report("Succeeded")
                self.deleted.wait()
            elif second % probe["periodSeconds"] == 0:
                failures = 0 if self.probe() else failures + 1
                self.report("Running", process.poll() is None and failures < probe["failureThreshold"])
            if self.deleted.wait(1):
                break
            if second % 5 == 0:
                for volume in self.spec["volumes"]:
                    self.volume(volume)
                if process.poll() is not None and (process.poll() or self.spec["restartPolicy"] == "Always"):
                    process = self.start()
        if not self.is_forced:
            if "lifecycle" in self.container and not Path("skip-hooks").exists():
                hook = self.as_user(self.container["lifecycle"]["preStop"]["exec"]["command"])
                # The hook may wait for the process, which must not stay a zombie.
                threading.Thread(target=process.wait).start()
                subprocess.run(["nsenter", f"--target={process.pid}", "--net", "--mount", *hook], env=self.env, check=False)
            process.terminate()
            try:
                process.wait(self.spec["terminationGracePeriodSeconds"])
            except subprocess.TimeoutExpired:
                print(f"{self.name} has ignored SIGTERM", flush=True)
        process.kill()
        # Packets to its address vanish, as they do in a cluster.
        subprocess.run(["ip", "link", "delete", f"pod{self.number}"], check=True)
        api(f"pods/{self.name}", "DELETE", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})


def main():
    PODS.mkdir()
    known = {}
    while True:
        listed = {pod["metadata"]["uid"]: pod for pod in api("pods")["items"] if "nodeName" in pod["spec"]}
        for uid, pod in known.items():
            pod.is_forced = uid not in listed
            if pod.is_forced or "deletionTimestamp" in listed[uid]["metadata"]:
                pod.deleted.set()
        for uid in listed.keys() - known.keys():
            known[uid] = Pod(listed[uid])
            threading.Thread(target=known[uid].run).start()
        time.sleep(0.5)


main()

// Package deploy tests the deployment files for systemd, Docker and Kubernetes. They must parse, and must contain
// the settings on which reliable mail service depends.
package deploy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"bsmtpd/host"
	"bsmtpd/node/config"
)

// yamlDoc is a parsed YAML document.
type yamlDoc map[string]any

// readDocuments parses all YAML documents in a file, resolving anchors and merge keys.
func readDocuments(t *testing.T, file string) (docs []yamlDoc) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for d := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc map[string]any
		err := d.Decode(&doc)
		if errors.Is(err, io.EOF) {
			return docs
		}
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		docs = append(docs, doc)
	}
}

// lookup returns the value at a path such as "spec.template.spec.containers.0.name", or nil if there is none.
func (d yamlDoc) lookup(path string) any {
	var node any = map[string]any(d)
	for key := range strings.SplitSeq(path, ".") {
		switch v := node.(type) {
		case yamlDoc:
			node = v[key]
		case map[string]any:
			node = v[key]
		case []any:
			var i int
			if _, err := fmt.Sscan(key, &i); err != nil || i >= len(v) {
				return nil
			}
			node = v[i]
		default:
			return nil
		}
	}
	return node
}

func (d yamlDoc) expect(t *testing.T, path string, value any) {
	t.Helper()
	if got := d.lookup(path); fmt.Sprint(got) != fmt.Sprint(value) {
		t.Errorf("%s %s: %s is %v; it must be %v", d["kind"], d.lookup("metadata.name"), path, got, value)
	}
}

// kubernetesObjects returns the objects in the Kubernetes manifests, keyed by "Kind name".
func kubernetesObjects(t *testing.T) map[string]yamlDoc {
	t.Helper()
	files, err := filepath.Glob("kubernetes/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatal("no files", err)
	}
	objects := map[string]yamlDoc{}
	for _, f := range files {
		for _, d := range readDocuments(t, f) {
			name := fmt.Sprintf("%v %v", d["kind"], d.lookup("metadata.name"))
			if objects[name] != nil || d["apiVersion"] == nil {
				t.Errorf("%s: %s is there twice, or has no apiVersion", f, name)
			}
			objects[name] = d
		}
	}
	return objects
}

func TestThePodsKeepMailThroughTheLossOfAMachine(t *testing.T) {
	objects := kubernetesObjects(t)
	s := objects["StatefulSet bsmtpd"]
	if s == nil {
		t.Fatalf("no StatefulSet among %d objects", len(objects))
	}
	const pod, container = "spec.template.spec.", "spec.template.spec.containers.0."
	s.expect(t, "spec.replicas", 3)
	s.expect(t, "spec.podManagementPolicy", "Parallel")
	s.expect(t, "spec.persistentVolumeClaimRetentionPolicy.whenDeleted", "Retain")
	s.expect(t, "spec.persistentVolumeClaimRetentionPolicy.whenScaled", "Retain")
	s.expect(t, "spec.volumeClaimTemplates.0.metadata.name", "data")
	s.expect(t, pod+"affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution.0.topologyKey", "kubernetes.io/hostname")
	s.expect(t, pod+"affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution.0.labelSelector.matchLabels.app", "bsmtpd")
	s.expect(t, pod+"securityContext.runAsNonRoot", true)
	s.expect(t, pod+"enableServiceLinks", false)
	s.expect(t, container+"readinessProbe.httpGet.path", "/readyz")
	s.expect(t, container+"livenessProbe.httpGet.path", "/healthz")
	s.expect(t, container+"startupProbe.httpGet.path", "/healthz")
	s.expect(t, container+"securityContext.readOnlyRootFilesystem", true)
	s.expect(t, container+"volumeMounts.0.name", "data")
	s.expect(t, container+"volumeMounts.0.mountPath", "/var/lib/bsmtpd")
	if grace, _ := s.lookup(pod + "terminationGracePeriodSeconds").(int); grace < 60 {
		t.Errorf("a pod has %d s to finish its sessions; bsmtpd.service gives 60", grace)
	}

	p := objects["PodDisruptionBudget bsmtpd"]
	p.expect(t, "spec.maxUnavailable", 1)
	p.expect(t, "spec.selector.matchLabels.app", s.lookup("spec.template.metadata.labels.app"))

	nodes := objects[fmt.Sprint("Service ", s.lookup("spec.serviceName"))]
	if nodes == nil {
		t.Fatalf("there is no service %v for the set", s.lookup("spec.serviceName"))
	}
	nodes.expect(t, "spec.clusterIP", "None")
	nodes.expect(t, "spec.publishNotReadyAddresses", true)
	if members := objects["Service bsmtpd-members"]; members.lookup("spec.publishNotReadyAddresses") != nil {
		t.Error("a new node would be sent to itself, or to another that is not ready")
	}
	objects["Service bsmtpd"].expect(t, "spec.externalTrafficPolicy", "Local")
	checkPorts(t, objects, s.lookup(container+"ports").([]any))
}

// The test runs the pods' startup script with a stub bsmtpd that only prints its arguments.
func TestClusterIsInitializedOnlyOnce(t *testing.T) {
	script := fmt.Sprint(kubernetesObjects(t)["StatefulSet bsmtpd"].lookup("spec.template.spec.containers.0.args.0"))
	for _, c := range []struct {
		name, pod   string
		token, data bool
		wantInit    bool
	}{
		{"the first start", "bsmtpd-0", false, false, true},
		{"the first start of another", "bsmtpd-1", false, false, false},
		{"a restart before anybody has joined", "bsmtpd-0", false, true, false},
		{"the volume was lost", "bsmtpd-0", true, false, false},
	} {
		dir := t.TempDir()
		for file, exists := range map[string]bool{"token": c.token, "data": c.data} {
			if exists {
				if err := os.WriteFile(filepath.Join(dir, file), nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := os.WriteFile(filepath.Join(dir, "bsmtpd"), []byte("#!/bin/sh\necho $1 $2\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command("/bin/sh", "-c", strings.NewReplacer("/etc/bsmtpd/join", dir, "/var/lib/bsmtpd", dir).Replace(script))
		cmd.Env = []string{"PATH=" + dir, "BSMTPD_NODE_NAME=" + c.pod}
		output, err := cmd.CombinedOutput()
		want := "serve --join\n"
		if c.wantInit {
			want = "cluster init\n" + want
		}
		if err != nil || string(output) != want {
			t.Errorf("%s: %s runs %q, %v", c.name, c.pod, output, err)
		}
	}
}

// checkPorts checks that every service's targetPort is one of the pods' named ports.
func checkPorts(t *testing.T, objects map[string]yamlDoc, ports []any) {
	t.Helper()
	var portNames []string
	for _, p := range ports {
		portNames = append(portNames, fmt.Sprint(p.(map[string]any)["name"]))
	}
	for name, d := range objects {
		if d["kind"] != "Service" {
			continue
		}
		d.expect(t, "spec.selector.app", "bsmtpd")
		for _, p := range d.lookup("spec.ports").([]any) {
			if target := fmt.Sprint(p.(map[string]any)["targetPort"]); !slices.Contains(portNames, target) {
				t.Errorf("%s leads to port %q, which no pod has", name, target)
			}
		}
	}
}

// envVars returns the bsmtpd settings in a pod's or container's environment as KEY=VALUE. Values that only a
// running Kubernetes cluster can supply are replaced by a placeholder.
func envVars(t *testing.T, spec any) (out []string) {
	t.Helper()
	put := func(name, value string) {
		if strings.HasPrefix(name, "BSMTPD_") && name != "BSMTPD_TOKEN" && name != "BSMTPD_CONFIG" {
			value = regexp.MustCompile(`\$\{\w+:\+[^}]*\}`).ReplaceAllString(value, "") // expand as Compose does for unset variables
			value = regexp.MustCompile(`\$\{\w+:-([^}]*)\}`).ReplaceAllString(value, "$1")
			out = append(out, name+"="+regexp.MustCompile(`\$\(\w+\)`).ReplaceAllString(value, "x"))
		}
	}
	switch v := spec.(type) {
	case []any:
		for _, e := range v {
			m := e.(map[string]any)
			value, ok := m["value"].(string)
			if !ok {
				value = "x"
			}
			put(fmt.Sprint(m["name"]), value)
		}
	case map[string]any:
		for name, value := range v {
			put(name, fmt.Sprint(value))
		}
	}
	return out
}

// checkExampleConfig loads bsmtpd.yaml with a secret file, as doc/howto/install.md describes.
func checkExampleConfig(t *testing.T) {
	text, err := os.ReadFile("bsmtpd.yaml")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file, secret := filepath.Join(dir, "bsmtpd.yaml"), filepath.Join(dir, "radius.secret")
	text = bytes.ReplaceAll(text, []byte("/etc/bsmtpd/radius.secret"), []byte(secret))
	if err := errors.Join(os.WriteFile(file, text, 0o640), os.WriteFile(secret, []byte("a1b2c3\n"), 0o640)); err != nil {
		t.Fatal(err)
	}
	c, err := config.Load(config.Options{FS: host.System().FS, File: file})
	if err != nil {
		t.Fatal(err)
	}
	if len(c.Warnings()) > 0 || len(c.Login.Radius.Clients) != 1 || c.Login.Radius.Clients[0].Secret != "a1b2c3" {
		t.Errorf("the first configuration has %v, and warnings: %q", c.Login.Radius.Clients, c.Warnings())
	}
}

// The settings in all deployment files load as they would in the program.
func TestDeploymentSettingsAreValid(t *testing.T) {
	checkExampleConfig(t)
	objects := kubernetesObjects(t)
	file := writeKubernetesConfig(t, objects)
	env := envVars(t, objects["StatefulSet bsmtpd"].lookup("spec.template.spec.containers.0.env"))
	// A pod with a custom spec may also get Kubernetes service link variables.
	env = append(env, "BSMTPD_MEMBERS_SERVICE_HOST=10.96.0.7", "BSMTPD_MEMBERS_SERVICE_PORT=2600", "BSMTPD_MEMBERS_PORT=tcp://10.96.0.7:2600")
	c, err := config.Load(config.Options{FS: host.System().FS, File: file, Environ: env})
	if err != nil {
		t.Errorf("kubernetes: %v", err)
	} else if c.Node.DataDir != "/var/lib/bsmtpd/data" {
		t.Errorf("kubernetes: the data directory is %s, which is not below the volume", c.Node.DataDir)
	}
	for name, service := range readDocuments(t, "compose.yaml")[0].lookup("services").(map[string]any) {
		env := envVars(t, service.(map[string]any)["environment"])
		c, err := config.Load(config.Options{FS: host.System().FS, Environ: env})
		if err != nil {
			t.Errorf("compose, %s: %v", name, err)
		} else if c.Node.Name != name {
			t.Errorf("compose: node %s is named %s", name, c.Node.Name)
		}
	}
}

func TestEachNodeOfTheComposeFileHasItsVolume(t *testing.T) {
	c := readDocuments(t, "compose.yaml")[0]
	services := c.lookup("services").(map[string]any)
	if len(services) != 3 {
		t.Errorf("%d nodes", len(services))
	}
	for name, s := range services {
		d := yamlDoc(s.(map[string]any))
		if d.lookup("image") == nil || d.lookup("restart") == nil || d.lookup("stop_grace_period") == nil {
			t.Errorf("%s has not what all nodes have", name)
		}
		if got := fmt.Sprint(d.lookup("volumes")); got != "["+name+":/var/lib/bsmtpd]" {
			t.Errorf("%s keeps its data in %s", name, got)
		}
		if _, ok := c.lookup("volumes").(map[string]any)[name]; !ok {
			t.Errorf("volume %s is not declared", name)
		}
	}
}

// Each required line is checked separately, because systemd adds later SystemCallFilter lines to earlier ones.
func TestServiceUnitAllowsAttachmentWorkers(t *testing.T) {
	unit, err := os.ReadFile("bsmtpd.service")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"\nOOMPolicy=continue\n", "\nSystemCallFilter=seccomp\n",
		"\nSystemCallFilter=capset landlock_create_ruleset landlock_add_rule landlock_restrict_self\n"} {
		if !strings.Contains(string(unit), want) {
			t.Errorf("bsmtpd.service does not say %q", want)
		}
	}
}

// The Dockerfile uses the Go version from go.mod and keeps the data directory in a volume.
func TestDockerfileMatchesGoModAndUsesVolume(t *testing.T) {
	docker, err := os.ReadFile("Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	mod, err := os.ReadFile("../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	version := regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindSubmatch(mod)
	for _, want := range []string{"golang:" + string(version[1]) + "-", "BSMTPD_NODE_DATA_DIR=/var/lib/bsmtpd/data", "VOLUME /var/lib/bsmtpd", "\nUSER 10025:10025", "STOPSIGNAL SIGTERM"} {
		if !strings.Contains(string(docker), want) {
			t.Errorf("the Dockerfile does not say %q", want)
		}
	}
}

// Otherwise the socket unit would hold the clients of a removed node, and start it again without a pause.
func TestExitCode78StopsTheSocketUnit(t *testing.T) {
	unit, err := os.ReadFile("bsmtpd.service")
	if err != nil {
		t.Fatal(err)
	}
	match := regexp.MustCompile(`(?m)^RestartPreventExitStatus=78\nExecStopPost=-\+/bin/sh -c '(.*)'$`).FindSubmatch(unit)
	if match == nil {
		t.Fatal("bsmtpd.service does not handle exit code 78")
	}
	script := `systemctl() { echo "$@"; }; ` + strings.ReplaceAll(string(match[1]), "$$", "$")
	for status, want := range map[string]string{"78": "--no-block stop bsmtpd.socket\n", "0": "", "1": "", "KILL": ""} {
		cmd := exec.Command("/bin/sh", "-c", script)
		cmd.Env = []string{"EXIT_STATUS=" + status}
		if out, err := cmd.Output(); err != nil || string(out) != want {
			t.Errorf("after exit status %s, systemctl gets %q, want %q (%v)", status, out, want, err)
		}
	}
}

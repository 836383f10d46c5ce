package deploy

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/host"
	"bsmtpd/node/config"
)

// find returns the element of the list at path in which key has the given value, or nil if there is none.
func (d yamlDoc) find(path, key string, value any) yamlDoc {
	list, _ := d.lookup(path).([]any)
	for _, element := range list {
		if m, _ := element.(map[string]any); m[key] == value {
			return m
		}
	}
	return nil
}

// writeKubernetesConfig writes the pods' configuration and a key file to a temporary directory, which takes the place
// of /etc/bsmtpd. It returns the path of the configuration.
func writeKubernetesConfig(t *testing.T, objects map[string]yamlDoc) string {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "bsmtpd.yaml")
	text, _ := objects["ConfigMap bsmtpd"].lookup("data").(map[string]any)["bsmtpd.yaml"].(string)
	if err := errors.Join(os.WriteFile(file, []byte(strings.ReplaceAll(text, "/etc/bsmtpd", dir)), 0o600),
		os.Mkdir(dir+"/tls", 0o700), os.WriteFile(dir+"/tls/tls.key", nil, 0o440)); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestKubernetesServiceLeadsMailClientsToListenersWithTLS(t *testing.T) {
	objects := kubernetesObjects(t)
	file := writeKubernetesConfig(t, objects)
	pod := yamlDoc(objects["StatefulSet bsmtpd"].lookup("spec.template.spec").(map[string]any))
	c, err := config.Load(config.Options{FS: host.System().FS, File: file, Environ: envVars(t, pod.lookup("containers.0.env"))})
	if err != nil {
		t.Fatal(err)
	}
	imap, pop3 := c.Mailbox.IMAP, c.Mailbox.POP3
	for port, want := range map[int]struct{ listen, public []string }{
		587: {c.Relay.Listen, c.Relay.Public}, 465: {c.Relay.ListenTLS, c.Relay.Public},
		143: {imap.Listen, imap.Public}, 993: {imap.ListenTLS, imap.Public},
		110: {pop3.Listen, pop3.Public}, 995: {pop3.ListenTLS, pop3.Public},
	} {
		name := objects["Service bsmtpd"].find("spec.ports", "port", port)["targetPort"]
		target := pod.find("containers.0.ports", "name", name)["containerPort"]
		if !slices.Contains(want.listen, fmt.Sprint("0.0.0.0:", target)) || !slices.Contains(want.public, fmt.Sprint(c.Node.Hostname, ":", port)) {
			t.Errorf("port %d leads to %v, but the configuration has %+v", port, target, want)
		}
	}
	for _, path := range []string{c.SMTPD.TLSCert, c.SMTPD.TLSKey} {
		path = strings.Replace(path, filepath.Dir(file), "/etc/bsmtpd", 1)
		volume := pod.find("volumes", "name", pod.find("containers.0.volumeMounts", "mountPath", filepath.Dir(path))["name"])
		volume.expect(t, "secret.secretName", "bsmtpd-tls")
		volume.expect(t, "secret.defaultMode", 0o440)
	}
}

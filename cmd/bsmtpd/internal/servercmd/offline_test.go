package servercmd

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/host"
)

func TestOnlyTheInstalledServiceIsStartedWithSystemctl(t *testing.T) {
	const installed = "/etc/bsmtpd/bsmtpd.yaml"
	for _, c := range []struct{ dir, file, data, want string }{
		{"/run/systemd/system", installed, "", "systemctl restart bsmtpd"},
		{"/run/systemd/system", installed, "/srv/drill", "bsmtpd serve --config " + installed + " --data /srv/drill"},
		{"/run/systemd/system", "other.yaml", "", "bsmtpd serve --config other.yaml"},
		{"/run", installed, "", "bsmtpd serve --config " + installed},
	} {
		a := cli.NewApp(nil, t.Output(), t.Output(), nil)
		a.Host.FS, a.DataDir = host.MemFS(vfs.NewMem()), c.data
		if err := a.Host.FS.MkdirAll(c.dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if got := (&offlineFlags{file: c.file}).serveCommandLine(a); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestStartCommandOmitsSecrets(t *testing.T) {
	a := cli.NewApp(nil, t.Output(), t.Output(), nil)
	for setting, isSecret := range map[string]bool{
		"node.name=VALUE":                           false,
		"objects.secret_key=VALUE":                  true,
		"delivery.smarthost_password_file=VALUE":    false,
		"portal.url=https://anna:VALUE@example.net": true,

		"login.radius.clients=[{network: 192.0.2.1, secret: VALUE}]":      true,
		"login.radius.clients=[{network: 192.0.2.1, secret_file: VALUE}]": false,
	} {
		got := (&offlineFlags{overrides: []string{setting}}).serveCommandLine(a)
		key, _, _ := strings.Cut(setting, "=")
		if !strings.Contains(got, key) || strings.Contains(got, "VALUE") == isSecret {
			t.Errorf("%s: got %s", setting, got)
		}
	}
}

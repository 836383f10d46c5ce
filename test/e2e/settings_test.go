package e2e

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestStatusNamesSettingsThatDifferBetweenNodes(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tokenFile := func(secret string) string {
		name := filepath.Join(t.TempDir(), "tokens")
		if err := os.WriteFile(name, fmt.Appendf(nil, "billing admin %x\n", sha256.Sum256([]byte(secret))), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	newNode := func(name, secret, retry string) *harness.Server {
		return harness.NewServer(t, harness.Isolated().With(harness.Settings{
			"node.name": name, "node.hostname": name + ".provider.example", "node.cluster.listen": harness.FreeAddr(t, "127.0.0.1"),
			"api.token_file": tokenFile(secret), "spool.retry_interval": retry,
			"login.radius.clients": []map[string]string{{"network": "192.0.2.1", "secret": strings.Repeat(secret, 4)}},
		}))
	}
	first, second := newNode("n1", "hunter11", "20m"), newNode("n2", "hunter22", "30m")
	first.InitCluster()
	first.Start()
	second.JoinVia(first)
	second.Start()

	difference := regexp.MustCompile(`(\S+) differs between nodes`)
	expectDifferences := func(want string) {
		t.Helper()
		harness.Retry(t, "status names "+want, func() error {
			out := first.Try("status", "--all").Output()
			var got []string
			for _, m := range difference.FindAllStringSubmatch(out, -1) {
				got = append(got, m[1])
			}
			if strings.Join(got, " ") != want {
				return fmt.Errorf("unexpected output:\n%s", out)
			}
			return nil
		})
	}
	expectDifferences("api.token_file login.radius.clients spool.retry_interval")
	out := second.Try("status", "--all", "-o", "json").Output() + second.Try("cluster", "status", "-o", "json").Output()
	if strings.Contains(out, "hunter") || strings.Contains(out, "sha256:") || !strings.Contains(out, "n1: 20m; n2: 30m") {
		t.Errorf("want the retry intervals, and neither secrets nor their digests:\n%s", out)
	}

	if err := os.Rename(tokenFile("hunter11"), second.Settings["api.token_file"].(string)); err != nil {
		t.Fatal(err)
	}
	second.Reload(harness.Settings{"node.local_settings": []string{"login.radius"}})
	expectDifferences("spool.retry_interval")
}

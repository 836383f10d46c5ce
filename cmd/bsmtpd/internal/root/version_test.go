package root

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/node"
)

// protocolByRelease has a row for each release after 1.0.0. Never change a row.
var protocolByRelease = map[string]int{
	"1.1.0": 24,
	"1.2.0": 25,
	"2.0.0": 26,
}

func TestANewProtocolVersionNeedsANewRelease(t *testing.T) {
	if protocolByRelease[cli.Release] != node.ProtocolVersion {
		t.Errorf("release %s does not have protocol version %d; raise cli.Release and add a row", cli.Release, node.ProtocolVersion)
	}
}

func TestManifestsAndManualNameTheRelease(t *testing.T) {
	image := "bsmtpd:" + cli.Release
	for file, want := range map[string]string{
		"deploy/Dockerfile":                  "-t " + image + " ",
		"deploy/compose.yaml":                "image: " + image + "\n",
		"deploy/kubernetes/statefulset.yaml": "image: " + image + "\n",
		"doc/reference/compatibility.md":     fmt.Sprintf("| %s | %d |", cli.Release, node.ProtocolVersion),
	} {
		if text, err := os.ReadFile("../../../../" + file); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q: %v", file, want, err)
		}
	}
}

package host

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDNSHookGetsOnlyTheArgumentsOfAChallenge(t *testing.T) {
	out, value := filepath.Join(t.TempDir(), "out"), "-"+strings.Repeat("a", 42)
	command := "printf '[%s]' >>" + out + "\n" // a YAML block scalar ends with a line break
	names := []string{"mx1.example.com", "*.example.com"}
	for _, line := range []string{
		"",
		"remove _acme-challenge.example.com. " + value,
		"present _acme-challenge.www.example.com. " + value,
		"present www.example.com. " + value,
		"present _acme-challenge.a;b.example. " + value,
		"present _acme-challenge.example.com. short",
		"present _acme-challenge.example.com. " + value + " extra",
	} {
		if err := runDNSHookFor(context.Background(), command, names, line); !errors.Is(err, errDNSHookRequest) {
			t.Errorf("%q: got %v", line, err)
		}
	}
	if err := runDNSHookFor(context.Background(), command, names, "present _acme-challenge.example.com. "+value); err != nil {
		t.Fatal(err)
	}
	if got, _ := os.ReadFile(out); string(got) != "[present][_acme-challenge.example.com.]["+value+"]" {
		t.Errorf("the hook got %s", got)
	}
}

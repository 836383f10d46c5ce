package machine

import (
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"bsmtpd/internal/kv"

	"github.com/fxamacker/cbor/v2"
)

// A field without a tag is encoded under its Go name, so renaming it requires a cbor tag with the old name. Run with
// -update after adding a command.
func TestResultEncodingIsStable(t *testing.T) {
	const path = "testdata/results.golden"
	var got strings.Builder
	for _, kind := range slices.Sorted(maps.Keys(commands)) {
		result, n := reflect.New(commands[kind].replyType), 0
		fillDistinct(result.Elem(), &n, "spool.EnqueueResult.DeferralCause", "spool.Hold.Rule", "spool.TargetResult.Defers")
		text, err := cbor.Diagnose(kv.Encode(result.Interface()))
		if err != nil {
			t.Fatalf("command %d: %v", kind, err)
		}
		fmt.Fprintf(&got, "%d %s\n", kind, text)
	}
	if *update {
		if err := os.WriteFile(path, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got.String() != string(want) {
		t.Errorf("the encoding of command results changed.\ngot:\n%s\nwant:\n%s", got.String(), want)
	}
}

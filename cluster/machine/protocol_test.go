package machine

import (
	"errors"
	"strings"
	"testing"

	"bsmtpd/cluster/members/membership"
	"bsmtpd/internal/kv"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// stampedEntry is entryOf with a protocol version.
func stampedEntry(protocol int, cs ...Command) []byte {
	b := Header{At: 1, Term: 1, Origin: 1, Seq: 1, Protocol: protocol}.AppendTo(nil)
	for i := range cs {
		b = cs[i].appendTo(b)
	}
	return b
}

// applyStamped applies an entry and returns the active protocol version, which must also be the stored one.
func applyStamped(t *testing.T, r *replica, protocol int, cs ...Command) int {
	t.Helper()
	tx := r.db.Begin()
	_, err := r.m.Apply(tx, Position{Index: r.m.Applied() + 1, Term: 1}, stampedEntry(protocol, cs...))
	if err = errors.Join(err, tx.Commit()); err != nil {
		t.Fatal(err)
	}
	if stored, err := ActiveProtocol(r.db); err != nil || stored != r.m.Protocol() {
		t.Fatalf("the stored version is %d (%v), and the machine's is %d", stored, err, r.m.Protocol())
	}
	return r.m.Protocol()
}

func TestTheActiveProtocolVersionOnlyRises(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	tx := r.db.Begin()
	member := membership.Member{Node: "n1", Protocol: FirstStampedProtocol}
	if err := errors.Join(tx.Set([]byte(membership.Prefix+"m/n1"), kv.Encode(member)), tx.Commit()); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		name           string
		protocol, want int
		command        Command
	}{
		{"an entry of an older build", 0, 0, cmd(Compare{})},
		{"a stamped entry", FirstStampedProtocol, FirstStampedProtocol, cmd(Compare{})},
		{"an entry of a node that lags", 0, FirstStampedProtocol, cmd(Compare{})},
		{"a finalization", 0, FirstStampedProtocol + 1, cmd(Finalize{Protocol: FirstStampedProtocol + 1, By: "op"})},
		{"an outdated finalization", 0, FirstStampedProtocol + 1, cmd(Finalize{Protocol: FirstStampedProtocol, By: "op"})},
	} {
		if got := applyStamped(t, r, step.protocol, step.command); got != step.want {
			t.Errorf("after %s the active version is %d, want %d", step.name, got, step.want)
		}
	}
}

// The next release proposes this command in an entry of the current version.
func TestTheFinalizationOfANewerProtocolVersionStopsTheNode(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	applyStamped(t, r, ProtocolVersion, cmd(Compare{}))
	entry := stampedEntry(ProtocolVersion, cmd(Finalize{Protocol: ProtocolVersion + 1, By: "op"}))
	tx := r.db.Begin()
	defer tx.Discard()
	if _, err := r.m.Apply(tx, Position{Index: r.m.Applied() + 1, Term: 1}, entry); !errors.Is(err, ErrBuildTooOld) {
		t.Errorf("Apply returned %v", err)
	}
}

func TestAnEntryOfANewerProtocolVersionStopsTheNode(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	entry := stampedEntry(ProtocolVersion+1, cmd(Compare{}))
	tx := r.db.Begin()
	defer tx.Discard()
	if _, err := r.m.Apply(tx, Position{Index: 1, Term: 1}, entry); !errors.Is(err, ErrBuildTooOld) {
		t.Errorf("Apply returned %v", err)
	}
	if _, _, err := ValidateEntry(entry, "n1"); err == nil || !strings.Contains(err.Error(), "the leader, n1, runs an older build") {
		t.Errorf("Vet returned %v", err)
	}
}

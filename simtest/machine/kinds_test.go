package machine

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
)

// knownKinds returns the command kinds that the random simulation must cover.
func knownKinds(t *testing.T) map[uint64]bool { return kindsBetween(t, 0, 299) }

// kindsBetween discovers the command kinds that the state machine supports, by applying each with an invalid payload.
// Only a supported kind fails because of its payload.
func kindsBetween(t *testing.T, first, last uint64) map[uint64]bool {
	t.Helper()
	known := map[uint64]bool{}
	for kind := first; kind <= last; kind++ {
		b := binary.BigEndian.AppendUint64([]byte{1}, uint64(epoch))
		b = binary.AppendUvarint(binary.AppendUvarint(b, kind), 1)
		b = append(b, 1, 0xff, 0) // a one-byte payload and no body
		m, err := machine.Load(newMemStore())
		must(err)
		_, err = m.Apply(kv.NewOverlay(newMemStore()), machine.Position{Index: 1}, b)
		if err == nil {
			t.Fatalf("a command of kind %d with nonsense for fields was taken", kind)
		}
		if !strings.Contains(err.Error(), "is not known") && !errors.Is(err, machine.ErrDowngrade) {
			known[kind] = true
		}
	}
	if len(known) < 18 {
		t.Fatalf("the machine knows only %d kinds", len(known))
	}
	return known
}

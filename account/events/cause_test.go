package events

import (
	"bytes"
	"testing"

	"bsmtpd/internal/kv"
)

func TestCausesNeedTheirProtocolVersion(t *testing.T) {
	failed := Attempt{Cause: CauseTimeout}
	encoded := []byte("\x08\x67timeout") // key 8
	for _, c := range []Command{RecordProgress{Attempts: []Attempt{{}, failed}}, RecordManualAttempt{Attempt: failed}} {
		plain := WithoutCauses(c)
		for command, want := range map[*Command]int{&c: CauseVersion, &plain: 0} {
			got := (*command).(interface{ MinProtocol() int }).MinProtocol()
			hasCause := bytes.Contains(kv.Encode(*command), encoded)
			if got != want || hasCause != (want != 0) {
				t.Errorf("%+v needs protocol version %d, want %d; it has a cause: %t", *command, got, want, hasCause)
			}
		}
	}
}

package accountcmd

import (
	"testing"

	"bsmtpd/api/wire"
)

func TestADomainIsNotPushedToNothing(t *testing.T) {
	for want, d := range map[string]wire.DomainCheck{"mailbox domain": {Kind: "box"}, "no route": {}, "delivered to 192.0.2.10:25": {Route: "192.0.2.10:25"}} {
		if got := formatDestination(&d); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

package config

import (
	"testing"

	"bsmtpd/mail"
)

// At every open file limit, the node's own files are reserved first, and the connections fit in the remainder.
func TestTheNodeTakesNoMoreConnectionsThanItMayOpen(t *testing.T) {
	var c Config
	c.SMTPD.MaxConnections, c.Delivery.Sessions, c.Delivery.ConnectionsPerAccount, c.API.MaxConnections = 1000, 200, 1, 256
	for _, limit := range []uint64{0, 1 << 20, 65536, 1 << 40} {
		if got, _, warning, err := FitFileLimit(c, limit); err != nil || warning != "" || got.SMTPD.MaxConnections != 1000 {
			t.Errorf("%d open files: %q, %v", limit, warning, err)
		}
	}
	for limit := uint64(minFileLimit); limit < 5000; limit += 7 {
		got, storeFiles, warning, err := FitFileLimit(c, limit)
		if err != nil {
			t.Fatal(err)
		}
		need := storeFiles + reservedFiles + filesPerSession*got.SMTPD.MaxConnections + got.Delivery.Sessions + 2*got.API.MaxConnections
		if uint64(need) > limit || got.SMTPD.MaxConnections < 1 || (warning == "") != (got.SMTPD.MaxConnections == 1000 && got.Delivery.Sessions == 200) {
			t.Fatalf("%d open files: %d needed, %q", limit, need, warning)
		}
	}
	if _, _, _, err := FitFileLimit(c, minFileLimit-1); mail.KindOf(err) != mail.Invalid {
		t.Errorf("too few open files: %v", err)
	}
}

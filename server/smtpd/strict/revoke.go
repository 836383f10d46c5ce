package strict

// RevokedText is the text of the 421 reply that ends a session whose credential was revoked.
const RevokedText = "your login is no longer valid; connect and log in again"

// Revoke is like Stop, for a session whose credential was revoked. A connection reversed by ATRN is closed
// immediately, so that the message in transfer stays queued. It may be called from any goroutine.
func (t *transport) Revoke() {
	t.revoked.Store(true)
	t.Stop()
	if t.atrn.Load() != nil {
		t.Abort()
	}
}

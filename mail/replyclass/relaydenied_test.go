package replyclass

import "testing"

// By default, Postfix denies relaying with the temporary code 454.
func TestRelayDeniedIsDetectedWithAnyCode(t *testing.T) {
	for text, want := range map[string]bool{
		"454 4.7.1 <info@jansen.example>: Relay access denied":                                               true,
		"554 5.7.1 <info@jansen.example>: Relay access denied":                                               true,
		"450 4.7.1 Relaying denied":                                                                          true,
		"550 5.7.1 Unable to relay for info@jansen.example":                                                  true,
		"550 5.7.54 SMTP; Unable to relay recipient in non-accepted domain":                                  true,
		"550 mx1.provider.example is not permitted to relay through this server":                             true,
		"550 <info@jansen.example> We do not relay for you":                                                  true,
		"450 4.2.0 <info@jansen.example>: Recipient address rejected: Greylisted":                            false,
		"451 4.4.1 relay host does not answer, try again later":                                              false,
		"450 4.1.1 <relay@jansen.example>: Recipient address rejected: unverified address":                   false,
		"550 5.1.1 <piet@jansen.example>: Recipient address rejected: User unknown in relay recipient table": false,
		"250 2.1.5 do not relay":                                                                             false,
		"452 4.3.1 out of memory":                                                                            false,
	} {
		if got := IsRelayDenied(parseReply(t, text)); got != want {
			t.Errorf("%s\n\tIsRelayDenied = %v", text, got)
		}
	}
}

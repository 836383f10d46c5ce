package legacytls

import (
	"strings"
)

// This file reads the error text of crypto/tls.

// IsMismatch reports whether a server's handshake failed because the client offered no acceptable version or cipher
// suite. crypto/tls has no error values for this.
func IsMismatch(err error) bool {
	return strings.Contains(err.Error(), "unsupported versions") || strings.Contains(err.Error(), "no cipher suite")
}

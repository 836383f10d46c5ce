package interop

import (
	"testing"

	"bsmtpd/test/harness"
)

// writeSelfSignedCert writes cert.pem and key.pem for a host into a directory.
func writeSelfSignedCert(t *testing.T, dir, host string) (cert, key string) {
	t.Helper()
	cert, key, err := harness.WriteSelfSignedCert(dir, host)
	if err != nil {
		t.Fatal(err)
	}
	return cert, key
}

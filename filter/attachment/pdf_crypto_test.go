package attachment

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"testing"
)

// Each value is the hash and salt from the /U entry of a file made with: qpdf --empty --encrypt "" owner 256.
// The last one ends the hash loop exactly at the boundary of its condition.
func TestPDFRevision6EmptyPasswordHash(t *testing.T) {
	for _, value := range []string{
		"0801499970d47ebbff58e40d0b7befa14ece28438a6a6624297ce51ed670042e2d3753664acfc0b2",
		"4204cedf5aa7f8c0b7e8bf725b4e85f8218b072b5668b23d0f46a5b3dbbc76bba04aad264904cf7a",
	} {
		u, err := hex.DecodeString(value)
		if err != nil {
			t.Fatal(err)
		}
		initial := sha256.Sum256(u[32:])
		if got := pdfHashR6(initial[:]); !bytes.Equal(got, u[:32]) {
			t.Errorf("/U %s: hash = %x", value, got)
		}
	}
}

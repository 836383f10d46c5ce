package main

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"bsmtpd/filter/attachment"
)

// The benchmark's attachments must be like ordinary documents: fully inspected, with no findings.
func TestTheMeasuredDocumentsAreClean(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for name, content := range map[string]string{"invoice.pdf": invoicePDF(rng), "invoice.docx": invoiceDocx(rng), "hours.xlsx": workbook(rng)} {
		a := attachment.Attachment{Names: []string{name}}
		found, open := attachment.Classify(a, []byte(content[:attachment.HeadSize]))
		if !open {
			t.Errorf("%s was not inspected", name)
		}
		l := attachment.NewInspector(attachment.DefaultLimits())
		l.Inspect(a, int64(len(content)), bytes.NewReader([]byte(content)))
		if found = append(found, l.Findings()...); len(found) > 0 {
			t.Errorf("%s: %+v", name, found)
		}
		t.Logf("%s has %d bytes", name, len(content))
	}
}

package filter

import (
	"bytes"
	"context"
	"io"
	"slices"
	"strings"

	"bsmtpd/filter/policy"
	"bsmtpd/mail/mimeparse"
)

// gtube is the Generic Test for Unsolicited Bulk Email, a string that spam filters treat as spam. It is split so
// that this file can be sent by mail.
const gtube = "XJS*C4JDBQADN1.NSBN3*2IDNEN*" + "GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X"

// gtubeStage is the Stage of the findings for the GTUBE string.
const gtubeStage = "gtube"

// gtubeScore outweighs all other scores and exceeds every threshold.
const gtubeScore = 1000

// checkGTUBE marks a message as certain spam if a text part contains the GTUBE string. Reports are exempt, so that
// the sender of a test receives its bounce.
func (sc *messageScan) checkGTUBE(context.Context) {
	if !sc.containsGTUBE() || sc.isReport() {
		return
	}
	const note = "GTUBE: the standard test for spam filters"
	sc.addFinding(policy.Finding{Stage: gtubeStage, Score: gtubeScore, Note: note})
	if sc.outbound {
		sc.addFinding(policy.Finding{Stage: gtubeStage, Class: policy.Forced, Action: policy.Reject, Cause: policy.CauseSpam, Note: note})
	}
}

// containsGTUBE searches the text in the summary. It reads the message again only if there is more text.
func (sc *messageScan) containsGTUBE() bool {
	for i := range sc.views {
		v, textParts := &sc.views[i], 0
		for _, t := range v.Texts {
			if strings.Contains(t.Text, gtube) || strings.Contains(t.Hidden, gtube) {
				return true
			}
		}
		for _, p := range v.Parts {
			if isTextPart(p.Kind, p.Type) {
				textParts++
			}
		}
		complete := textParts <= len(v.Texts) && !v.Anomalies.Has(mimeparse.LongText) && !v.Anomalies.Has(mimeparse.TooManyParts)
		if !complete && sc.searchTextParts(mimeparse.Mode(i)) {
			return true
		}
	}
	return false
}

func isTextPart(kind mimeparse.Kind, mediaType string) bool {
	return kind == mimeparse.Leaf && strings.HasPrefix(mediaType, "text/")
}

// searchTextParts reports whether the content of any text part, including attachments, contains the GTUBE string.
func (sc *messageScan) searchTextParts(mode mimeparse.Mode) bool {
	const chunkSize = 32 << 10
	buf := make([]byte, chunkSize)
	m := mimeparse.Open(sc.msg.Open(), mode)
	for p := m.Next(); p != nil; p = m.Next() {
		if isTextPart(p.Kind, p.Type) && readerContainsGTUBE(p, buf) {
			return true
		}
	}
	if err := m.Err(); err != nil {
		sc.err = err
	}
	return false
}

// readerContainsGTUBE searches r, using buf as a buffer. It drops zero bytes, which reduces UTF-16 to ASCII.
func readerContainsGTUBE(r io.Reader, buf []byte) bool {
	for kept := 0; ; {
		n, err := r.Read(buf[kept:])
		text := buf[:kept+n]
		if bytes.IndexByte(text, 0) >= 0 {
			text = slices.DeleteFunc(text, func(c byte) bool { return c == 0 })
		}
		if found := bytes.Contains(text, []byte(gtube)); found || err != nil {
			return found
		}
		kept = copy(buf, text[max(len(text)-len(gtube), 0):])
	}
}

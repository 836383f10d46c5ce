package mailview

import (
	"io"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// MaxAttachmentScanBytes limits how much of each message in a list is read to find an attachment.
const MaxAttachmentScanBytes = 64 << 10

// HasAttachment reports whether a message has an attachment other than an embedded image or a signature. If none starts
// within MaxAttachmentScanBytes of a longer message, it reports whether a header so far suggests one.
func HasAttachment(content io.Reader) bool {
	start, suggested := &io.LimitedReader{R: content, N: MaxAttachmentScanBytes}, false
	for p := range walk(mimeparse.Open(start, mimeparse.Primary)) {
		if p.isAttachedFile() {
			return true
		}
		suggested = suggested || p.mediaType == "multipart/mixed"
	}
	return suggested && start.N == 0
}

// SuggestsAttachment estimates HasAttachment from a message's Content-Type field.
func SuggestsAttachment(h mimeparse.Header) bool {
	contentType := strings.ToLower(strings.TrimSpace(h.Get("Content-Type")))
	return strings.HasPrefix(contentType, "multipart/mixed") || strings.HasPrefix(contentType, "application/")
}

// isAttachedFile reports whether the part is an attachment other than an embedded image or a signature.
func (p *part) isAttachedFile() bool {
	embedded := strings.HasPrefix(p.mediaType, "image/") && p.disposition != "attachment" && p.header.Get("Content-ID") != ""
	return p.isAttachment() && !embedded && !strings.HasSuffix(p.mediaType, "-signature")
}

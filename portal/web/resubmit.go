package web

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"time"

	"bsmtpd/mail"
)

// This file keeps a reload from repeating an action. Most actions redirect, but a new secret is shown in the response
// itself, because nothing may store it. Such a form includes the template "once". The browser's cookie lists the forms that
// were submitted, so every node recognizes them.

const maxSubmittedBytes = 40 * 12 // the digests of the last 40 forms

// NewFormID returns an ID for one display of a form. It need only be unique for one user.
func NewFormID() string { return strconv.FormatInt(time.Now().UnixNano(), 16) }

func formDigest(id string) string { return fmt.Sprintf("%.6x", sha256.Sum256([]byte(id))) }

// MarkSubmitted records that the action of a form has been performed.
func (req *Request) MarkSubmitted(id string) {
	if id != "" {
		req.SetCookie(SubmittedCookie, mail.Truncate(formDigest(id)+req.Cookie(SubmittedCookie), maxSubmittedBytes), 0)
	}
}

// WasSubmitted reports whether MarkSubmitted was called for a form in this browser.
func (req *Request) WasSubmitted(id string) bool {
	return strings.Contains(req.Cookie(SubmittedCookie), formDigest(id))
}

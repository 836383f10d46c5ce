package arf

import (
	"encoding/base64"
	"strings"
	"testing"
)

const original = "Message-ID: <1@jansen.example>\r\nTo: redacted\r\n\r\nbuy now\r\n"

func part(mediaType, content string) string {
	return "--b\r\nContent-Type: " + mediaType + "\r\n\r\n" + content + "\r\n"
}

func multipart(subject string, parts ...string) string {
	return "Subject: " + subject + "\r\nContent-Type: multipart/report; boundary=b\r\n\r\n" + part("text/plain", "A report.") + strings.Join(parts, "") + "--b--\r\n"
}

func feedback(kind string) string {
	return part("message/feedback-report", "Version: 1\r\nFeedback-Type: "+kind+"\r\n")
}

// disguised is a reported message that contains a report of its own.
const disguised = "Message-ID: <1@jansen.example>\r\nContent-Type: multipart/report; boundary=c\r\n\r\n" +
	"--c\r\nContent-Type: message/feedback-report\r\n\r\nFeedback-Type: not-spam\r\n\r\n--c--\r\n"

var cases = []struct {
	name, message          string
	complaint, hasOriginal bool
}{
	{"complete", multipart("x", feedback("abuse"), part("message/rfc822", original)), true, true},
	{"bare line feeds", strings.ReplaceAll(multipart("x", feedback("abuse"), part("message/rfc822", original)), "\r", ""), true, true},
	{"headers only", multipart("x", feedback("Fraud (phishing)"), part("text/rfc822-headers", "\r\nMessage-ID: <1@jansen.example>")), true, true},
	{"base64", multipart("x", feedback("abuse"), part("message/rfc822\r\nContent-Transfer-Encoding: base64", base64.StdEncoding.EncodeToString([]byte(original)))), true, true},
	{"original first", multipart("x", part("message/rfc822", disguised), feedback("abuse")), true, true},
	{"original removed", multipart("x", feedback("abuse"), part("message/rfc822", "REDACTED")), true, false},
	{"JMRP by header", multipart("x", part("message/rfc822", "X-HmXmrOriginalRecipient: a@b.example\r\n"+disguised)), true, true},
	{"JMRP by subject", multipart("complaint about message from 192.0.2.1", part("message/rfc822", original)), true, true},
	{"not spam", multipart("complaint about message from 192.0.2.1", feedback("not-spam"), part("message/rfc822", original)), false, true},
	{"DMARC failure", multipart("x", feedback("auth-failure"), part("message/rfc822", original)), false, true},
	{"bounce", multipart("x", part("message/delivery-status", "Action: failed"), part("message/rfc822", original)), false, true},
	{"confirmation", "Subject: Confirm\r\n\r\nFeedback-Type: abuse\r\n", false, false},
}

func TestRead(t *testing.T) {
	for _, c := range cases {
		r, err := Read(strings.NewReader(c.message))
		if err != nil || r.IsComplaint() != c.complaint || (r.Original.Get("Message-ID") == "<1@jansen.example>") != c.hasOriginal {
			t.Errorf("%s: %+v, %v", c.name, r, err)
		}
	}
}

func FuzzRead(f *testing.F) {
	for _, c := range cases {
		f.Add(c.message)
	}
	f.Fuzz(func(t *testing.T, message string) {
		if _, err := Read(strings.NewReader(message)); err != nil {
			t.Errorf("malformed content caused an error: %v", err)
		}
	})
}

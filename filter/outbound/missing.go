package outbound

import (
	"context"
	"fmt"
	"strings"
	"time"

	"bsmtpd/account/ownership"
)

// author finds the domain in whose name the message speaks.
func (v *visit) author(context.Context) (err error) {
	v.authors = ownership.ReadAuthors(v.text.Open())
	if v.nameless() {
		v.authors.Primary = v.letter.From
		v.authors.Addresses = append(v.authors.Addresses, v.letter.From)
	}
	v.sent.Author = v.authors.Primary.Domain()
	if v.letter.Local {
		return nil
	}
	v.unowned, err = v.desk.owners().Unowned(v.letter.Client.Login, v.authors)
	return err
}

func (d *Desk) owners() ownership.Resolver { return ownership.Resolver{Directory: d.deps.Directory} }

// nameless reports whether nobody stands in the header as its author, though the envelope names one.
func (v *visit) nameless() bool {
	return len(v.header.All("From")) == 0 && !v.letter.From.IsNull() && v.header.Get("DKIM-Signature") == ""
}

// missing adds the fields that scanners, printers and scripts leave out, and without which large
// receivers refuse a message (RFC 5322 section 3.6). One that its sender has signed stays as it is:
// the signature may say that there is no such field.
func (v *visit) missing(context.Context) error {
	if v.header.Get("DKIM-Signature") != "" {
		return nil
	}
	if v.nameless() {
		fmt.Fprintf(&v.fields, "From: <%s>\r\n", v.letter.From)
	}
	if strings.TrimSpace(v.header.Get("Date")) == "" {
		fmt.Fprintf(&v.fields, "Date: %s\r\n", v.desk.deps.Now().Std().Format(time.RFC1123Z))
	}
	if strings.TrimSpace(v.header.Get("Message-ID")) == "" {
		chance := v.desk.deps.Host.Rand("message id")
		fmt.Fprintf(&v.fields, "Message-ID: <%016x%016x@%s>\r\n", chance.Uint64(), chance.Uint64(), v.desk.deps.Hostname)
	}
	return nil
}

package outbound

import (
	"context"
	"fmt"
	"strings"
	"time"

	"bsmtpd/account/ownership"
	"bsmtpd/mail"
)

// readAuthors reads the message's author addresses and determines which of them the account does not own.
func (tx *transaction) readAuthors(context.Context) (err error) {
	tx.authors = ownership.ReadAuthors(tx.msg.Open())
	if tx.needsFrom() {
		tx.authors.Primary = tx.env.From
		tx.authors.Addresses = append(tx.authors.Addresses, tx.env.From)
	}
	tx.submission.Author = tx.authors.Primary.Domain()
	if tx.env.Local {
		return nil
	}
	tx.unowned, err = tx.checker.owners().Unowned(tx.env.Client.Login, tx.authors)
	return err
}

func (c *Checker) owners() ownership.Resolver {
	return ownership.Resolver{Directory: c.deps.Directory, ProviderNames: []mail.Domain{mail.Domain(strings.ToLower(c.deps.Hostname)), c.config.Load().DKIM.Domain}}
}

// needsFrom reports whether a From header should be added: the message has none, is unsigned, and has a non-null
// envelope sender.
func (tx *transaction) needsFrom() bool {
	return len(tx.header.All("From")) == 0 && !tx.env.From.IsNull() && tx.header.Get("DKIM-Signature") == ""
}

// addMissingHeaders adds From, Date and Message-ID (RFC 5322 section 3.6). Document scanners, printers and scripts
// omit them, and large receivers reject such mail. A DKIM-signed message is left unchanged, because its signature
// may cover the absence of a header.
func (tx *transaction) addMissingHeaders(context.Context) error {
	if tx.header.Get("DKIM-Signature") != "" {
		return nil
	}
	if tx.needsFrom() {
		fmt.Fprintf(&tx.prepend, "From: <%s>\r\n", tx.env.From)
	}
	if strings.TrimSpace(tx.header.Get("Date")) == "" {
		fmt.Fprintf(&tx.prepend, "Date: %s\r\n", tx.checker.deps.Now().Std().Format(time.RFC1123Z))
	}
	if strings.TrimSpace(tx.header.Get("Message-ID")) == "" {
		rng := tx.checker.deps.Host.Rand("message id")
		fmt.Fprintf(&tx.prepend, "Message-ID: <%016x%016x@%s>\r\n", rng.Uint64(), rng.Uint64(), tx.checker.deps.Hostname)
	}
	return nil
}

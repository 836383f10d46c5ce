package forward

import (
	"fmt"
	"time"

	"bsmtpd/account/ownership"
	"bsmtpd/mail"
)

// warningTTL is how long a noSenderEvent is reported.
const warningTTL = 24 * time.Hour

// noSenderEvent records a message for which none of the provider's domains could be the sender domain.
type noSenderEvent struct {
	login mail.Login // empty for a relayed bounce
	at    mail.Time
}

func (f *Forwarder) recordNoSender(o ownership.Origin) {
	if !o.UnverifiedAuthors.Incomplete { // otherwise no setting would help
		f.lastNoSender.Store(&noSenderEvent{o.Login, f.Now()})
	}
}

// Warnings reports recent mail that had no usable SRS domain, until the operator sets a separate SRS domain.
func (f *Forwarder) Warnings() []string {
	last, domain := f.lastNoSender.Load(), f.SRSDomain()
	if last == nil || f.Now() > last.at.Add(warningTTL) || !ownership.AlignedWithAny(domain, append(f.heloNames(), f.Directory.ProviderDomains...)) {
		return nil
	}
	desc := "a bounce"
	if last.login != "" {
		desc = "mail from account " + string(last.login)
	}
	return []string{fmt.Sprintf("at %s, %s was deferred, not forwarded, or given an envelope sender that may fail SPF, because a sender at %s would authenticate its unproven From address: "+
		"set relay.srs_domain to a separate organizational domain, not a subdomain", last.at.Std().UTC().Format(time.RFC3339), desc, domain)}
}

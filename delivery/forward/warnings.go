package forward

import (
	"fmt"
	"time"

	"bsmtpd/account/ownership"
	"bsmtpd/mail"
)

// warningLife is how long a noSender is reported.
const warningLife = 24 * time.Hour

// noSender records a message for which none of the provider's domains could be the sender domain.
type noSender struct {
	login mail.Login // empty for a relayed bounce
	at    mail.Time
}

func (d *Desk) noteNoSender(o ownership.Origin) {
	if !o.UnverifiedAuthors.Incomplete { // otherwise no setting would help
		d.noSender.Store(&noSender{o.Login, d.deps.Now()})
	}
}

// Warnings reports recent mail that had no usable SRS domain, until the operator sets a separate SRS domain.
func (d *Desk) Warnings() []string {
	last, domain := d.noSender.Load(), d.Domain()
	if last == nil || d.deps.Now() > last.at.Add(warningLife) || !ownership.AlignedWithAny(domain, append(d.heloNames(), d.deps.Directory.ProviderDomains...)) {
		return nil
	}
	what := "a bounce"
	if last.login != "" {
		what = "mail from account " + string(last.login)
	}
	return []string{fmt.Sprintf("at %s, %s was deferred, not forwarded, or given an envelope sender that may fail SPF, because a sender at %s would authenticate its unproven From address: "+
		"set relay.srs_domain to a separate organizational domain, not a subdomain", last.at.Std().UTC().Format(time.RFC3339), what, domain)}
}

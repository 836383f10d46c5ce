package diagnose

import (
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/mail"
)

// maxSendAsShown limits the addresses and domains in one check.
const maxSendAsShown = 10

// checkSendAs reports the senders that a user mailbox may use, or that an operator has granted to an account.
func (e *outboundExplainer) checkSendAs() (out []finding.Finding, err error) {
	granted, unused, err := e.splitSendAs()
	kind := ""
	if e.acct.IsMailbox() {
		var own []string
		for _, a := range e.acct.MailAddresses {
			own = append(own, string(a))
		}
		kind, granted = "/mailbox", append(own, granted...)
	}
	if len(granted) > 0 {
		out = append(out, finding.OK("out-send-as/ok"+kind, "names", joinNames(granted, maxSendAsShown)))
	}
	if len(unused) > 0 {
		names := joinNames(unused, maxSendAsShown)
		out = append(out, finding.Warn("out-send-as/unused"+kind, "names", names).Quoting(names))
	}
	return out, err
}

// splitSendAs describes the entries of the account's SendAs, and separates the ineffective entries.
func (e *outboundExplainer) splitSendAs() (granted, unused []string, err error) {
	owners := ownership.Resolver{Directory: e.h.Node.Directory(), ProviderNames: []mail.Domain{mail.Domain(strings.ToLower(e.h.Addresses.Hostname))}}
	for _, entry := range e.acct.SendAs {
		switch {
		case entry != directory.SendAsAny:
			owner, _, err := owners.Owner(e.acct.Login, mail.Address(entry))
			if endpoint.IgnoreCorrupt(err) != nil {
				return nil, nil, err
			}
			if owner != ownership.Own {
				unused = append(unused, entry)
				continue
			}
		case e.acct.IsMailbox():
			entry = "all others"
		default:
			entry = "any hosted or provider domain"
		}
		granted = append(granted, entry)
	}
	return granted, unused, nil
}

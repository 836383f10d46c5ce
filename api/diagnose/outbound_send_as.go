package diagnose

import (
	"fmt"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// maxSendAsShown limits the addresses and domains in one check.
const maxSendAsShown = 10

// checkSendAs reports the senders that a user mailbox may use, or that an operator has granted to an account.
func (e *outboundExplainer) checkSendAs() ([]wire.Check, error) {
	granted, unused, err := e.splitSendAs()
	var out []wire.Check
	if e.acct.IsMailbox() {
		var own []string
		for _, a := range e.acct.MailAddresses {
			own = append(own, string(a))
		}
		out = append(out, endpoint.NewCheck("send-as", wire.OK, "", "the limits and DKIM keys of account %s apply; of its addresses, the user may send as %s",
			e.acct.Owner, joinNames(append(own, granted...), maxSendAsShown)))
	} else if len(granted) > 0 {
		out = append(out, endpoint.NewCheck("send-as", wire.OK, "", "the provider allows the account to send as %s; such mail keeps its sender and gets that domain's DKIM signature",
			joinNames(granted, maxSendAsShown)))
	}
	if len(unused) > 0 {
		cause, command := "not hosted here", "account set "+string(e.acct.Login)
		if e.acct.IsMailbox() {
			cause, command = fmt.Sprintf("account %s may not use it", e.acct.Owner), "mailbox set "+string(e.acct.PrimaryAddress())
		}
		names := joinNames(unused, maxSendAsShown)
		out = append(out, withQuote(endpoint.NewCheck("send-as", wire.Warn, "correct the list: bsmtpd "+command+" --send-as LIST",
			"the permission to send as %s has no effect: %s", names, cause), names))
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

package diagnose

import (
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
)

// checkFixedAddresses returns a check for each of an account's fixed addresses at which another account is online.
func (h *ExplainHandler) checkFixedAddresses(acct *directory.Account, caller endpoint.Caller) (out []wire.Check, err error) {
	now, lifetime := endpoint.SessionClock(h.Node)
	for _, a := range acct.Addresses {
		occupant, err := h.Node.Directory().Occupant(acct.Login, a, now, lifetime)
		if err != nil {
			return nil, err
		}
		if occupant == "" {
			continue
		}
		who := "another customer"
		advice := fmt.Sprintf("if the customer has a new address: bsmtpd account set %s --remove-address %s --add-address IP", acct.Login, a)
		if caller.CanSee(occupant) {
			who = "account " + string(occupant)
			advice += "; to check the session: bsmtpd login list " + string(occupant)
		}
		out = append(out, endpoint.NewCheck("address", wire.Bad, advice,
			"%s is online at the fixed address %s, so no mail is delivered to that address or relayed for it", who, a))
	}
	return out, nil
}

func (e *outboundExplainer) checkFixedAddresses() ([]wire.Check, error) {
	checks, err := e.h.checkFixedAddresses(e.acct, e.caller)
	for i := range checks {
		checks[i] = e.withText(checks[i], "address-bad")
	}
	return checks, err
}

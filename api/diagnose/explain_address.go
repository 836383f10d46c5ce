package diagnose

import (
	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
)

// checkFixedAddresses returns a check for each of an account's fixed addresses at which another account is online.
func (h *ExplainHandler) checkFixedAddresses(acct *directory.Account, caller endpoint.Caller) (out []finding.Finding, err error) {
	now, lifetime := endpoint.SessionClock(h.Node)
	for _, a := range acct.Addresses {
		occupant, err := h.Node.Directory().Occupant(acct.Login, a, now, lifetime)
		if err != nil {
			return nil, err
		}
		if occupant == "" {
			continue
		}
		f := finding.Bad("address", "address", a)
		if caller.CanSee(occupant) {
			f = f.Case("visible", "occupant", occupant)
		}
		out = append(out, f)
	}
	return out, nil
}

func (e *outboundExplainer) checkFixedAddresses() ([]finding.Finding, error) {
	return e.h.checkFixedAddresses(e.acct, e.caller)
}

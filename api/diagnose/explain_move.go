package diagnose

import (
	"bsmtpd/account/move"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// checkMove reports on an account that a move has closed in this cluster. If found is set, the other checks of
// inbound mail do not apply, because this cluster does not deliver the account's mail.
func (h *ExplainHandler) checkMove(login mail.Login) (c wire.Check, found bool, err error) {
	d, err := move.Reader{R: h.Node.Directory().R}.Describe(login)
	if err != nil || d.Phase == 0 || d.Phase == move.Copying {
		return c, false, err
	}
	advice := "for details: bsmtpd account move " + string(login) + " --status"
	switch {
	case d.Failing:
		return endpoint.NewCheck("moved", wire.Bad, advice, "%s", d.Text), true, nil
	case d.Phase == move.Forwarding || d.Phase == move.Ending:
		return endpoint.NewCheck("moved", wire.Warn, "run bsmtpd account explain in that cluster", "%s", d.Text), true, nil
	}
	return endpoint.NewCheck("moving", wire.Warn, advice, "%s", d.Text), true, nil
}

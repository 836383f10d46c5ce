package diagnose

import (
	"bsmtpd/account/move"
	"bsmtpd/api/finding"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// checkMove reports on an account that a move has closed in this cluster. If there is a finding, the other checks of
// inbound mail do not apply, because this cluster does not deliver the account's mail. prefix is "out-" for outbound mail.
func (h *ExplainHandler) checkMove(login mail.Login, prefix string) ([]finding.Finding, error) {
	d, err := move.Reader{R: h.Node.Directory().R}.Describe(login)
	if err != nil || d.Phase == 0 || d.Phase == move.Copying {
		return nil, err
	}
	verdict, code := wire.Warn, "moving"
	switch {
	case d.Failing:
		verdict, code = wire.Bad, "moved/failing"
	case d.Phase == move.Forwarding || d.Phase == move.Ending:
		code = "moved"
	}
	return only(finding.New(verdict, prefix+code, "account", login, "text", d.Text)), nil
}

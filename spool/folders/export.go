package folders

import "bsmtpd/mail"

// StartExport is the command that records in the audit log that a mailbox is about to be exported. It changes no
// folder.
type StartExport struct {
	Login mail.Login `cbor:"1,keyasint"`
	Path  string     `cbor:"2,keyasint"` // the destination, on the client's host
	By    string     `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (StartExport) NoResult() {}

// Check returns an error if the path is missing or too long.
func (cmd StartExport) Check() error {
	if cmd.Path == "" || len(cmd.Path) > maxSourceBytes {
		return mail.Failf(mail.Invalid, "the path of an export must have 1 to %d bytes", maxSourceBytes)
	}
	return nil
}

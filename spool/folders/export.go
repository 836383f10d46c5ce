package folders

import "bsmtpd/mail"

// StartExport is the command that records in the audit log that a mailbox, or a selection of messages, is about to be
// exported. It changes no mail.
type StartExport struct {
	Login mail.Login `cbor:"1,keyasint"`
	Path  string     `cbor:"2,keyasint"` // the destination, on the client's host
	By    string     `cbor:"3,keyasint"`

	// These replace Login for a selection of messages, and need SelectionExportVersion.
	Selection string   `cbor:"4,keyasint,omitempty"` // describes it, as in "3 messages of account=jansen"
	Queues    []string `cbor:"5,keyasint,omitempty"` // each is a queue's name, a space and its share
	Reason    string   `cbor:"6,keyasint,omitempty"`
}

// SelectionExportVersion is the protocol version that introduced StartExport.Selection.
const SelectionExportVersion = 26

// MinProtocol returns the protocol version that the command needs.
func (cmd StartExport) MinProtocol() int {
	if cmd.Selection != "" {
		return SelectionExportVersion
	}
	return 0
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

package attachment

import (
	"bytes"
	"slices"

	"bsmtpd/mail/tnef"
)

func isTNEF(f *file) bool { return hasMagic(tnef.Magic)(f) }

// inspectTNEF inspects the attachments in an Outlook TNEF file (winmail.dat).
func (ins *Inspector) inspectTNEF(f *file) error {
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	m, parseErr := tnef.Parse(data)
	for _, a := range m.Attachments {
		if len(a.Names) == 0 && bytes.HasPrefix(a.Data, []byte(tnef.Magic)) {
			a.Names = []string{"an attached message"}
		} else if a.IsMessage && slices.ContainsFunc(a.Names, isProgramName) {
			a.Names = []string{a.Names[0] + ".msg"} // the name is the subject; Outlook adds this extension when it saves one
		}
		if err := ins.inspectNestedAttachment(f, Attachment{Names: a.Names}, int64(len(a.Data)), ins.newMemReader(a.Data)); err != nil {
			return err
		}
	}
	if parseErr != nil {
		return errNoParts
	}
	return nil
}

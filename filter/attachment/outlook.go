package attachment

import (
	"strings"

	"bsmtpd/filter/attachment/vba"
)

// messageStream is one that each message of Outlook has ([MS-OXMSG] 2.1,
// learn.microsoft.com/en-us/openspecs/exchange_server_protocols/ms-oxmsg).
const messageStream = "__properties_version1.0"

// The properties of an attachment that matter here ([MS-OXPROPS]): where its name may stand, the
// best first, and its content.
var attachmentNames = []string{"3707", "3704", "3001"}

const (
	attachedFile    = "__substg1.0_37010102"
	attachedStorage = "__substg1.0_3701000D"
)

// attachment looks at one of a message: a file, another message, or an object.
func (d *document) attachment(e *entry) error {
	name := ""
	for _, property := range attachmentNames {
		if name = d.text(e, property); name != "" {
			break
		}
	}
	if in := e.find(attachedStorage); in != nil {
		if name == "" {
			name = "an attached message"
		}
		return d.embedded(d.s, in, name)
	}
	if in := e.find(attachedFile); in != nil {
		return d.l.inner(d.f, name, in.size, d.s.open(in))
	}
	return nil
}

// text is a property of that kind; empty: there is none.
func (d *document) text(e *entry, property string) string {
	if in := e.find("__substg1.0_" + property + "001F"); in != nil {
		b, _ := d.l.stream(d.s, in) // a limit comes again at once
		return vba.Text16(b)
	}
	if in := e.find("__substg1.0_" + property + "001E"); in != nil {
		b, _ := d.l.stream(d.s, in)
		return strings.TrimRight(string(b), "\x00")
	}
	return ""
}

package attachment

import (
	"strings"

	"bsmtpd/filter/attachment/vba"
)

// msgPropertiesStream is the name of a stream that every Outlook message has ([MS-OXMSG] 2.1,
// learn.microsoft.com/en-us/openspecs/exchange_server_protocols/ms-oxmsg).
const msgPropertiesStream = "__properties_version1.0"

// msgNameProperties lists the IDs of the properties that may hold an attachment's name, in order of preference
// ([MS-OXPROPS]). The constants below name the entries that hold its content.
var msgNameProperties = []string{"3707", "3704", "3001"}

const (
	msgAttachDataStream = "__substg1.0_37010102"
	msgAttachStorage    = "__substg1.0_3701000D"
)

// inspectMSGAttachment inspects an attachment of an Outlook message: a file, another message, or an OLE object.
func (d *oleDocument) inspectMSGAttachment(e *cfbEntry) error {
	name := ""
	for _, property := range msgNameProperties {
		if name = d.stringProperty(e, property); name != "" {
			break
		}
	}
	if child := e.find(msgAttachStorage); child != nil {
		if name == "" {
			name = "an attached message"
		}
		return d.inspectEmbedded(d.cf, child, name)
	}
	if child := e.find(msgAttachDataStream); child != nil {
		return d.ins.inspectNested(d.f, name, child.size, d.cf.open(child))
	}
	return nil
}

// stringProperty returns the value of a string property in storage e, or "" if there is none.
func (d *oleDocument) stringProperty(e *cfbEntry, property string) string {
	if child := e.find("__substg1.0_" + property + "001F"); child != nil {
		b, _ := d.ins.readStream(d.cf, child) // the next read returns any limitError again
		return vba.DecodeUTF16(b)
	}
	if child := e.find("__substg1.0_" + property + "001E"); child != nil {
		b, _ := d.ins.readStream(d.cf, child)
		return strings.TrimRight(string(b), "\x00")
	}
	return ""
}

package smtpclient

import "strings"

// IsPIX reports whether a banner was masked by a Cisco PIX "fixup" (guarantee B18), which replaces every character
// except 2, 0 and space with an asterisk. Such a firewall also hides or garbles ESMTP, and older ones miss the end
// of a message if CRLF.CRLF spans two TCP segments. The leading 220 is optional, so stored banners can be checked
// too.
func IsPIX(banner string) bool {
	return strings.Contains(banner, "**") && strings.Trim(banner, "20* \t\r\n") == ""
}

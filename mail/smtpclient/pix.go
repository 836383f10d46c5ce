package smtpclient

import "strings"

// IsPIX reports whether a banner was masked by a Cisco PIX "fixup" (B18): it
// overwrites all of the text but the characters 2, 0 and the space with asterisks.
// Such a firewall also hides or garbles ESMTP, and older ones lose the end of a
// message if CRLF.CRLF is spread over two segments. The banner may have its 220 or
// not, as rows keep it.
func IsPIX(banner string) bool {
	return strings.Contains(banner, "**") && strings.Trim(banner, "20* \t\r\n") == ""
}

package mail

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// AddrTypeUTF8 is the address type of internationalized addresses in ORCPT and in DSNs (RFC 6533 section 3).
const AddrTypeUTF8 = "utf-8"

// Typed returns a as "type;address", the form of Recipient.Original and of a DSN's Final-Recipient field.
func (a Address) Typed() string {
	if a.NeedsUTF8() {
		return AddrTypeUTF8 + ";" + string(a)
	}
	return "rfc822;" + string(a)
}

// SplitORCPT splits a Recipient.Original into its lowercase type and its address. ok is false if it is empty.
// A non-ASCII address has AddrTypeUTF8 whatever its stored type, because no other type allows it (RFC 3461 section 4.2).
func SplitORCPT(original string) (addrType, addr string, ok bool) {
	addrType, addr, ok = strings.Cut(original, ";")
	if !IsASCII(addr) {
		addrType = AddrTypeUTF8
	}
	return strings.ToLower(addrType), addr, ok
}

// Xtext encodes s as xtext (RFC 3461 section 4).
func Xtext(s string) string { return HexEscape(s, " +=") }

// HexEscape encodes the control characters and non-ASCII bytes of s as xtext does, and also the bytes in special.
func HexEscape(s, special string) string {
	var b strings.Builder
	for _, c := range []byte(s) {
		if c < ' ' || c > '~' || strings.IndexByte(special, c) >= 0 {
			fmt.Fprintf(&b, "+%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// UTF8Xtext encodes s as utf-8-addr-xtext (RFC 6533 section 3). If unitext is set, which requires SMTPUTF8, it uses
// utf-8-addr-unitext instead.
func UTF8Xtext(s string, unitext bool) string {
	var b strings.Builder
	for _, r := range s {
		switch {
		case r > ' ' && r < 0x7f && r != '+' && r != '=' && r != '\\', unitext && r >= utf8.RuneSelf:
			b.WriteRune(r)
		default:
			fmt.Fprintf(&b, "\\x{%02X}", r)
		}
	}
	return b.String()
}

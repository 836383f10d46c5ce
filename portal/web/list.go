package web

import (
	"context"
	"errors"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// ClientPage returns the pagination parameters for an API list request.
func ClientPage(after string, limit int) client.Page { return client.Page{After: after, Limit: limit} }

// Collect returns at most limit items of seq and reports whether there are more.
func Collect[T any](seq func(func(T, error) bool), limit int) (out []T, more bool, err error) {
	for row, rerr := range seq {
		if rerr != nil {
			return out, false, rerr
		}
		if len(out) == limit {
			return out, true, nil
		}
		out = append(out, row)
	}
	return out, false, nil
}

// Optional ignores "not found" errors and timeouts, so that one missing part does not fail a whole page.
func Optional[T any](out T, err error) (T, error) {
	if mail.KindOf(err) == mail.NotFound || errors.Is(err, context.DeadlineExceeded) {
		return out, nil
	}
	return out, err
}

// AddressPattern turns a partial address, such as "shop.example" or "anna", into a wildcard pattern. Complete
// addresses, @DOMAIN and patterns get no wildcards.
func AddressPattern(address string) string {
	address = idn.AddressToASCII(address)
	_, err := mail.ParseAddress(address)
	if err == nil || address == "" || address[0] == '@' || strings.ContainsAny(address, "*<") || address == wire.NullSender {
		return address
	}
	return "*" + address + "*"
}

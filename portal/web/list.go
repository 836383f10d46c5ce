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

// ClientPage is a stretch of a list.
func ClientPage(after string, limit int) client.Page { return client.Page{After: after, Limit: limit} }

// Collect gathers the rows of a list up to a bound; more: there are others.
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

// Optional leaves out what is not there: a part of a page is no reason to show none.
func Optional[T any](out T, err error) (T, error) {
	if mail.KindOf(err) == mail.NotFound || errors.Is(err, context.DeadlineExceeded) {
		return out, nil
	}
	return out, err
}

// AddressPattern finds addresses by a part, as people type it: shop.example, or anna.
func AddressPattern(address string) string {
	address = idn.AddressToASCII(address)
	_, err := mail.ParseAddress(address)
	if err == nil || address == "" || address[0] == '@' || strings.ContainsAny(address, "*<") || address == wire.NullSender {
		return address
	}
	return "*" + address + "*"
}

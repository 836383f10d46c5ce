package web

import (
	"context"
	"errors"
	"math"
	"strconv"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// ClientPage returns the pagination parameters for an API list request.
func ClientPage(after string, limit int) client.Page { return client.Page{After: after, Limit: limit} }

// Collect returns at most limit items of seq and reports whether there are more. A page that shows the items must
// then link to the rest.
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

// All returns all items of seq. Use it for lists whose length the server limits when items are added, such as an
// account's forwards.
func All[T any](seq func(func(T, error) bool)) ([]T, error) {
	out, _, err := Collect(seq, math.MaxInt)
	return out, err
}

// Items returns the items of a list as a sequence for Paginate.
func Items[T any](list []T) func(func(T, error) bool) {
	return func(yield func(T, error) bool) {
		for _, item := range list {
			if !yield(item, nil) {
				return
			}
		}
	}
}

// Pager is the data of the template "pager".
type Pager struct {
	First, Last       int    // positions of the first and last item shown, counted from 1
	FirstURL, NextURL string // empty on the first and last page, respectively
}

// Paginate returns the page of seq that the query parameter "page" selects, or the last page if the list is shorter.
// It serves lists for which the API has no cursor. path is the URL path that shows the list.
func Paginate[T any](req *Request, path string, seq func(func(T, error) bool), size int) (out []T, p Pager, err error) {
	wanted, _ := strconv.Atoi(req.Query("page")) // an invalid number selects the first page
	link := func(page int) string {
		q := req.HTTP.URL.Query()
		q.Set("page", strconv.Itoa(page))
		return path + "?" + q.Encode()
	}
	page := 1
	for item, err := range seq {
		if err != nil {
			return nil, p, err
		}
		if len(out) == size {
			if page >= wanted {
				p.NextURL = link(page + 1)
				break
			}
			page, out = page+1, out[:0]
		}
		out = append(out, item)
	}
	if page > 1 {
		p.FirstURL = link(1)
	}
	p.First, p.Last = (page-1)*size+1, (page-1)*size+len(out)
	return out, p, nil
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

// CompleteAddress returns the ASCII form of a typed address, in lower case. It adds a domain to a name that has none.
func CompleteAddress(name string, domain mail.Domain) mail.Address {
	if !strings.Contains(name, "@") {
		name += "@" + string(domain)
	}
	return mail.Address(strings.ToLower(idn.AddressToASCII(name)))
}

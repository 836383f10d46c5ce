package portal

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Offer configures a paid upgrade that customers can order in the portal.
type Offer struct {
	Name    string    `key:"name" default:"" doc:"Name of the offer, such as \"Extra storage: 5 GiB\"."`
	NameNL  string    `key:"name_nl" default:"" doc:"Dutch name. Defaults to name."`
	Price   string    `key:"price" default:"" doc:"Price shown to the customer before ordering, such as \"€ 2.50 per month\"."`
	PriceNL string    `key:"price_nl" default:"" doc:"Dutch price text. Defaults to price."`
	Plan    string    `key:"plan" default:"" doc:"Plan to assign to the account: free or paid. If empty, the plan is unchanged."`
	Filter  bool      `key:"filter" default:"false" doc:"Enable the spam filter for the account."`
	Quota   mail.Size `key:"quota" default:"0" doc:"Raise the account's quota to this size. If 0, the quota is unchanged."`
}

func checkOffers(offers []Offer) error {
	var errs []error
	seen := map[string]bool{}
	for i, o := range offers {
		addError := func(format string, args ...any) {
			errs = append(errs, fmt.Errorf("offers[%d]: "+format, append([]any{i}, args...)...))
		}
		switch {
		case strings.TrimSpace(o.Name) == "" || strings.TrimSpace(o.Price) == "":
			addError("name and price are required; customers see both before ordering")
		case seen[o.Name]:
			addError("duplicate name %q", o.Name)
		case o.Plan != "" && o.Plan != "free" && o.Plan != "paid":
			addError("plan: invalid value %q; use free or paid", o.Plan)
		case o.Plan == "" && !o.Filter && o.Quota <= 0:
			addError("%q has no effect; set plan, filter or quota", o.Name)
		}
		seen[o.Name] = true
	}
	return errors.Join(errs...)
}

// ToWire converts the offer to its API form.
func (o *Offer) ToWire() wire.Offer {
	return wire.Offer{Name: o.Name, NameNL: o.NameNL, Price: o.Price, PriceNL: o.PriceNL, Plan: o.Plan, Filter: o.Filter, Quota: int64(o.Quota)}
}

package relay

import (
	"fmt"
	"strconv"
	"strings"

	"bsmtpd/account/directory"
)

// Money is an amount in hundredths of a currency unit, so that sums are exact. Its text form is "10" or "9.95".
type Money int64

// MaxMoney is the highest allowed price.
const MaxMoney Money = 1_000_000_00

// UnmarshalText parses an amount such as "10" or "9.95" from the configuration.
func (m *Money) UnmarshalText(text []byte) error {
	whole, cents, _ := strings.Cut(string(text), ".")
	n, err := strconv.ParseUint(whole+(cents + "00")[:2], 10, 63)
	if err != nil || len(cents) > 2 || Money(n) > MaxMoney {
		return fmt.Errorf("invalid price %q; use a number such as 10 or 9.95, at most %d", text, MaxMoney/100)
	}
	*m = Money(n)
	return nil
}

// String formats the amount with two decimal places.
func (m Money) String() string { return fmt.Sprintf("%d.%02d", m/100, m%100) }

// MarshalText formats the amount like String, for printing the configuration.
func (m Money) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// Price is the cost of a plan.
type Price struct {
	Monthly  Money // base fee per month
	Included int64 // outbound bytes per month covered by the base fee
	PerGB    Money // price of additional traffic, prorated by the byte
}

const gigabyte = 1_000_000_000

// Total returns the price of a month with sentBytes of outbound mail, rounded down to a hundredth.
func (p Price) Total(sentBytes int64) Money {
	overage := max(0, sentBytes-p.Included)
	return p.Monthly + Money(overage/gigabyte)*p.PerGB + Money(overage%gigabyte)*p.PerGB/gigabyte
}

// Prices holds the price of each plan.
type Prices struct {
	Free, Paid Price
	Currency   string // such as "EUR"; empty if unspecified
}

// ForPlan returns the price of a plan. An unknown plan has the price of the free plan, because it also has its
// limits.
func (p *Prices) ForPlan(plan directory.Plan) Price {
	if plan == directory.PlanPaid {
		return p.Paid
	}
	return p.Free
}

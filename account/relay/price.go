package relay

import (
	"fmt"
	"strconv"
	"strings"

	"bsmtpd/account/directory"
)

// Money is an amount in hundredths of a currency, so that sums are exact. People write it as 10 or 9.95.
type Money int64

// MaxMoney bounds a price.
const MaxMoney Money = 1_000_000_00

// UnmarshalText lets configuration carry it as people write it.
func (m *Money) UnmarshalText(text []byte) error {
	whole, cents, _ := strings.Cut(string(text), ".")
	n, err := strconv.ParseUint(whole+(cents + "00")[:2], 10, 63)
	if err != nil || len(cents) > 2 || Money(n) > MaxMoney {
		return fmt.Errorf("invalid price %q; use a number such as 10 or 9.95, at most %d", text, MaxMoney/100)
	}
	*m = Money(n)
	return nil
}

// String writes it with both digits behind the point.
func (m Money) String() string { return fmt.Sprintf("%d.%02d", m/100, m%100) }

// MarshalText is for configuration that is printed.
func (m Money) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// Price is what a plan costs.
type Price struct {
	Monthly  Money // each month
	Included int64 // bytes that may leave in a month for that
	PerGB    Money // for what leaves beside them, by the byte
}

const gigabyte = 1_000_000_000

// Total is the price of a month in which so many bytes have left. What is less than a hundredth is left out.
func (p Price) Total(sentBytes int64) Money {
	overage := max(0, sentBytes-p.Included)
	return p.Monthly + Money(overage/gigabyte)*p.PerGB + Money(overage%gigabyte)*p.PerGB/gigabyte
}

// Prices are those of all plans.
type Prices struct {
	Free, Paid Price
	Currency   string // EUR; empty: it is not said
}

// ForPlan is the price of a plan; one that is not known costs what the free one does, as it may do no more.
func (p *Prices) ForPlan(plan directory.Plan) Price {
	if plan == directory.PlanPaid {
		return p.Paid
	}
	return p.Free
}

package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Order is what a customer has chosen and pays for: his account is another one from then on, his trail has
// the price that he has seen, and the provider gets a letter, all or nothing of it.
type Order struct {
	Put    directory.PutAccounts `cbor:"1,keyasint"` // the account alone
	Offer  string                `cbor:"2,keyasint"`
	Price  string                `cbor:"3,keyasint,omitempty"`
	Letter spool.Enqueue         `cbor:"4,keyasint"` // without targets: nobody gets one
}

func (m *moves) order(c Order, body []byte) (out spool.Enqueued, err error) {
	if len(c.Put.Items) != 1 || c.Offer == "" || c.Letter.Settles != nil {
		return out, mail.Fail(mail.Invalid, "an order needs one offer and one account, and cannot settle a pending DSN")
	}
	puts, err := m.putAccounts(c.Put)
	if err == nil {
		err = puts[0].Err()
	}
	if err != nil {
		return out, err
	}
	login := c.Put.Items[0].Account.Login
	if err := m.audit(c.Put.By, "account order", "account/"+string(login), noted(map[string]any{"offer": c.Offer, "price": c.Price}), ""); err != nil {
		return out, err
	}
	if len(c.Letter.Targets) == 0 {
		return out, nil
	}
	m.chargeAnyway()
	return m.Enqueue(c.Letter, body)
}

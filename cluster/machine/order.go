package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// PlaceOrder is what a customer has chosen and pays for: his account is another one from then on, his trail has
// the price that he has seen, and the provider gets a letter, all or nothing of it.
type PlaceOrder struct {
	Put    directory.PutAccounts `cbor:"1,keyasint"` // the account alone
	Offer  string                `cbor:"2,keyasint"`
	Price  string                `cbor:"3,keyasint,omitempty"`
	Notice spool.Enqueue         `cbor:"4,keyasint"` // without targets: nobody gets one
}

func (c PlaceOrder) notice() (notice, error) {
	if len(c.Put.Items) != 1 || c.Offer == "" || c.Notice.SettlesDSN != nil {
		return notice{}, mail.Fail(mail.Invalid, "an order needs one offer and one account, and cannot settle a pending DSN")
	}
	return notice{message: c.Notice}, nil
}

func (c PlaceOrder) record(tx *txn) (send bool, err error) {
	results, err := putAccounts(tx, c.Put)
	if err == nil {
		err = results[0].Err()
	}
	if err != nil {
		return false, err
	}
	login := c.Put.Items[0].Account.Login
	return true, tx.audit(c.Put.By, "account order", "account/"+string(login), auditJSON(map[string]any{"offer": c.Offer, "price": c.Price}), "")
}

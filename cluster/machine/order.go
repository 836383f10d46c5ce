package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// PlaceOrder is the command for a customer's purchase of an offer. It atomically updates the account, records the
// price shown to the customer in the audit log, and queues a notice to the provider.
type PlaceOrder struct {
	Put    directory.PutAccounts `cbor:"1,keyasint"` // contains only the customer's account
	Offer  string                `cbor:"2,keyasint"`
	Price  string                `cbor:"3,keyasint,omitempty"`
	Notice spool.Enqueue         `cbor:"4,keyasint"` // has no Targets if no notice is sent
}

// MinProtocol returns the protocol version that the command needs. Orders with the account fields of earlier versions
// keep their released payload version.
func (c PlaceOrder) MinProtocol() int { return c.Put.MinProtocol() }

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

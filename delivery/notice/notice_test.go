package notice

import "bsmtpd/mail"

// testBase returns a Base with a portal and a fixed time.
func testBase(hostname string, now mail.Time) Base {
	return Base{Hostname: hostname, Now: func() mail.Time { return now }, PortalURL: func() string { return "https://my.provider.example/" }}
}

func operatorIs(address mail.Address) func() mail.Address {
	return func() mail.Address { return address }
}

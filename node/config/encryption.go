package config

// Encryption is where the operator's key comes from.
type Encryption struct {
	KeyFile    string `key:"key_file" path:"read" default:"" reload:"yes" doc:"File with the key, outside the data directory; \"bsmtpd key new\" makes one. Of several, one in a line, the first is used, and the others open what was encrypted before. Empty, and no key_command: nothing is encrypted."`
	KeyCommand string `key:"key_command" path:"no" default:"" doc:"Command for /bin/sh that prints what such a file would hold, within 30 seconds. It is run twice at a start, a reload and an exchange, and once in a quarter of an hour."`
	Off        bool   `key:"off" reload:"yes" doc:"What is encrypted is written in clear again. The key must stay set until status says no more of encryption."`
}

func (e Encryption) check(bad *checks) {
	bad.when(e.KeyFile != "" && e.KeyCommand != "", "encryption.key_command", "key_file is set as well; use one of the two")
}

package config

// Encryption specifies the source of the operator's key for encryption at rest.
type Encryption struct {
	KeyFile    string `key:"key_file" path:"read" default:"" reload:"yes" doc:"Key file, which must be outside the data directory. Create it with \"bsmtpd key new\". If it has several keys, one per line, the first encrypts and the others decrypt older data. If both this and key_command are empty, encryption is disabled."`
	KeyCommand string `key:"key_command" path:"no" default:"" doc:"Command, run by /bin/sh, that prints the keys in key file format within 30 seconds. It runs twice at each startup, reload and key rotation, and once every 15 minutes."`
	Off        bool   `key:"off" reload:"yes" doc:"Decrypt existing data and stop encrypting. Keep the key configured until \"bsmtpd status\" no longer mentions encryption."`
}

func (e Encryption) check(errs *validator) {
	errs.failIf(e.KeyFile != "" && e.KeyCommand != "", "encryption.key_command", "key_file is also set; use only one of them")
}

// Package move tests "bsmtpd account move" between two running clusters.
package move

module keychanges

go 1.27

require baton v0.0.0

replace baton => ../../clients/go

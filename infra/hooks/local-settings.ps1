& "$PSScriptRoot/run.ps1" local_settings
exit $LASTEXITCODE

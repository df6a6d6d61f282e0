& "$PSScriptRoot/run.ps1" predeploy
exit $LASTEXITCODE

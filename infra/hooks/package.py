"""Check and package the app as `azd deploy` does. Run it before `func azure functionapp publish NAME --no-build`."""

import predeploy
import prepackage

if __name__ == "__main__":
    predeploy.main()
    prepackage.main()
